// Writes a counter with go-redis and reads it through the client-side cache of rueidis, both with their default
// settings. It prints "ready", and then runs until a line arrives on standard input and 100 more rounds have succeeded.
//
//	go run . cluster|sentinel ADDRESS...
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

const (
	rounds  = 100
	timeout = 60 * time.Second
)

// retry repeats attempt until it succeeds, and exits after the timeout.
func retry(what string, attempt func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for err := attempt(ctx); err != nil; err = attempt(ctx) {
		if ctx.Err() != nil {
			log.Fatalf("%s: %v", what, err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// round increments the counter and waits until the cache has the new value. Entries live for an hour, so only an
// invalidation can replace the old value in time. It returns whether the next read is a cache hit.
func round(writer goredis.UniversalClient, reader rueidis.Client) bool {
	var written int64
	retry("go-redis cannot write", func(ctx context.Context) (err error) {
		written, err = writer.Incr(ctx, "counter").Result()
		return err
	})
	get := func(ctx context.Context) rueidis.RedisResult {
		return reader.DoCache(ctx, reader.B().Get().Key("counter").Cache(), time.Hour)
	}
	retry("rueidis has no current value", func(ctx context.Context) error {
		read, err := get(ctx).AsInt64()
		if err == nil && read < written {
			return fmt.Errorf("%d is cached, but %d was written", read, written)
		}
		return err
	})
	return get(context.Background()).IsCacheHit()
}

func main() {
	mode, addresses := os.Args[1], os.Args[2:]
	options := rueidis.ClientOption{InitAddress: addresses}
	universal := goredis.UniversalOptions{Addrs: addresses}
	if mode == "sentinel" {
		options.Sentinel.MasterSet = "mymaster"
		universal.MasterName = "mymaster"
	}
	writer := goredis.NewUniversalClient(&universal)
	reader, err := rueidis.NewClient(options)
	if err != nil {
		log.Fatal(err)
	}
	if string(reader.Mode()) != mode {
		log.Fatalf("rueidis has detected the mode %s", reader.Mode())
	}
	round(writer, reader)
	fmt.Println("ready")

	failed := make(chan struct{})
	go func() {
		bufio.NewScanner(os.Stdin).Scan()
		close(failed)
	}()
	var longest time.Duration
	hits := 0
	for left := rounds; left > 0; {
		began := time.Now()
		isHit := round(writer, reader)
		longest = max(longest, time.Since(began))
		select {
		case <-failed:
			left--
			if isHit {
				hits++
			}
		default:
		}
	}
	if hits < rounds/2 {
		log.Fatalf("only %d of %d reads were cached", hits, rounds)
	}
	fmt.Printf("%s: no stale value; the longest round took %v\n", mode, longest.Round(time.Millisecond))
}
