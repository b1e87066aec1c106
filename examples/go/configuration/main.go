// Live configuration: prints the settings under /app/, and again whenever they change.
//
//	go run -C examples/go ./configuration
//
// Then try `quoratectl put /app/workers 8`. QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"strconv"
	"time"

	"examples/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const prefix = "/app/"

func main() {
	var connection cluster.Connection
	for {
		log.Printf("reading again: %v", connection.Call(context.Background(), follow))
		time.Sleep(time.Second)
	}
}

// follow reads the prefix and then applies its changes. It returns when the prefix must be read again: if the member
// has failed, or if changes that the watch missed have been compacted.
func follow(client *clientv3.Client) error {
	ctx, cancel := context.WithCancel(client.Ctx())
	defer cancel()
	read, err := client.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	settings := map[string]string{}
	for _, kv := range read.Kvs {
		settings[string(kv.Key)] = string(kv.Value)
	}
	apply(settings)

	// Starting at the next revision, the watch neither misses a change nor repeats one.
	for response := range client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(read.Header.Revision+1)) {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			if event.Type == clientv3.EventTypeDelete {
				delete(settings, string(event.Kv.Key))
			} else {
				settings[string(event.Kv.Key)] = string(event.Kv.Value)
			}
		}
		apply(settings) // Once per response, so that a transaction takes effect as a whole.
	}
	return client.Ctx().Err()
}

// apply is where a service would switch to the new settings, if they are valid.
func apply(settings map[string]string) {
	workers, err := strconv.ParseUint(cmp.Or(settings[prefix+"workers"], "1"), 10, 32)
	if err != nil {
		log.Printf("keeping the previous settings: workers: %v", err)
		return
	}
	fmt.Printf("color=%s workers=%d\n", cmp.Or(settings[prefix+"color"], "blue"), workers)
}
