// Live configuration: prints the settings under /app/, and again whenever they change.
//
//	go run -C examples/go ./configuration
//
// Then try `quoratectl put /app/workers 8 --wait`, which waits for this program's report, and `quoratectl rollout /app/`.
// QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"examples/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const prefix = "/app/"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	host, err := os.Hostname() // Each copy of a program needs a name of its own.
	if err != nil {
		log.Fatal(err)
	}
	report := reporter{keys: "quorate-reports:" + prefix + "#" + host}
	var connection cluster.Connection
	for {
		err := connection.Call(ctx, func(client *clientv3.Client) error { return follow(ctx, client, &report) })
		if ctx.Err() != nil {
			break
		}
		log.Printf("reading again: %v", err)
		time.Sleep(time.Second)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := connection.Call(ctx, func(client *clientv3.Client) error { return report.leave(ctx, client) }); err != nil {
		log.Printf("the report stays: %v", err)
	}
}

// follow reads the prefix and then applies its changes. It returns when the prefix must be read again: if the member
// or a report has failed, or if changes that the watch missed have been compacted.
func follow(ctx context.Context, client *clientv3.Client, report *reporter) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	read, err := client.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	settings := map[string]string{}
	for _, kv := range read.Kvs {
		settings[string(kv.Key)] = string(kv.Value)
	}
	// The settings come first, so that they still arrive while the cluster refuses reports.
	report.note(read.Header.Revision, len(settings), apply(settings))
	session, err := concurrency.NewSession(client, concurrency.WithTTL(10), concurrency.WithContext(ctx))
	if err != nil {
		return err
	}
	go func() { <-session.Done(); cancel() }() // Without its lease, this program would count as gone.
	report.lease = session.Lease()
	if err := report.send(ctx, client); err != nil {
		return err
	}

	// Starting at the next revision, the watch neither misses a change nor repeats one.
	for response := range client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(read.Header.Revision+1)) {
		if err := response.Err(); err != nil {
			return err
		}
		var revision int64
		for _, event := range response.Events {
			revision = event.Kv.ModRevision
			if event.Type == clientv3.EventTypeDelete {
				delete(settings, string(event.Kv.Key))
			} else {
				settings[string(event.Kv.Key)] = string(event.Kv.Value)
			}
		}
		// Once per response, so that a transaction takes effect as a whole.
		report.note(revision, len(settings), apply(settings))
		if err := report.send(ctx, client); err != nil {
			return err
		}
	}
	return cmp.Or(client.Ctx().Err(), ctx.Err())
}

// apply is where a service would switch to the new settings, if they are valid.
func apply(settings map[string]string) error {
	workers, err := strconv.ParseUint(cmp.Or(settings[prefix+"workers"], "1"), 10, 32)
	if err != nil {
		log.Printf("keeping the previous settings: workers: %v", err)
		return fmt.Errorf("workers: %w", err)
	}
	fmt.Printf("color=%s workers=%d\n", cmp.Or(settings[prefix+"color"], "blue"), workers)
	return nil
}

// reporter writes the two keys that `quoratectl rollout` and `--wait` read; see "Rollouts" in docs/quoratectl.md.
type reporter struct {
	keys         string
	lease        clientv3.LeaseID
	Revision     int64  `json:"revision"`
	SeenRevision int64  `json:"seen_revision"`
	SeenKeys     int    `json:"seen_keys"`
	Error        string `json:"error,omitempty"`
}

// note records that the settings of a revision were applied, or why not.
func (r *reporter) note(revision int64, keys int, rejection error) {
	r.SeenRevision, r.SeenKeys = revision, keys
	if rejection != nil {
		r.Error = rejection.Error()
	} else {
		r.Revision, r.Error = revision, ""
	}
}

func (r *reporter) send(ctx context.Context, client *clientv3.Client) error {
	record, _ := json.Marshal(r) // Numbers and a string cannot fail.
	alive := clientv3.OpPut(r.keys+"/alive", "", clientv3.WithLease(r.lease))
	_, err := client.Txn(ctx).Then(alive, clientv3.OpPut(r.keys+"/record", string(record))).Commit()
	return err
}

// leave removes the report, so that no wait fails because this program is gone. A rejection stays.
func (r *reporter) leave(ctx context.Context, client *clientv3.Client) error {
	// Without the lease, a report that is still on its way is refused. An error means that it has expired, or soon will.
	_, _ = client.Revoke(ctx, r.lease)
	if r.Error != "" {
		return nil
	}
	_, err := client.Delete(ctx, r.keys+"/record")
	return err
}
