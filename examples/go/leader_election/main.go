// Leader election: of all running copies, only the leader writes reports. Start it in several terminals:
//
//	go run -C examples/go ./leader_election
//
// Ctrl-C hands over at once. A candidate that loses its lease exits with 75, for its supervisor to restart it.
// QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"examples/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	ttlSeconds = 5
	margin     = 500 * time.Millisecond // Work stops this long before the lease can expire.
)

func main() {
	interrupted, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	if err := run(interrupted); interrupted.Err() == nil {
		log.Printf("stopped: %v", err)
		os.Exit(75)
	}
}

func run(ctx context.Context) error {
	var connection cluster.Connection
	var lease *clientv3.LeaseGrantResponse
	var sent time.Time
	// Without a request id, each attempt gets a lease with a full TTL. An unused one just expires.
	err := connection.Call(ctx, func(client *clientv3.Client) (err error) {
		sent = time.Now()
		lease, err = client.Grant(ctx, ttlSeconds)
		return err
	})
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go keepAlive(ctx, lease, sent, func() { stop(errors.New("the lease is lost")) })
	err = lead(ctx, &connection, lease.ID)

	// If this fails, the next candidate waits for the lease to expire.
	brief, cancel := context.WithTimeout(context.Background(), ttlSeconds*time.Second)
	defer cancel()
	connection.Call(brief, func(client *clientv3.Client) error {
		_, err := client.Revoke(brief, lease.ID)
		return err
	})
	return err
}

// keepAlive renews the lease, and calls lost before it can expire. A renewal counts from the time at which it was sent.
func keepAlive(ctx context.Context, lease *clientv3.LeaseGrantResponse, sent time.Time, lost func()) {
	defer lost()
	left := func(ttl int64) time.Duration { return time.Duration(ttl)*time.Second - margin - time.Since(sent) }
	expiry := time.AfterFunc(left(lease.TTL), lost)
	new(cluster.Connection).Call(ctx, func(client *clientv3.Client) error {
		for ; ; time.Sleep(time.Second) {
			sent = time.Now()
			renewal, err := client.KeepAliveOnce(ctx, lease.ID)
			if err != nil {
				return err
			}
			expiry.Reset(left(renewal.TTL))
		}
	})
}

// lead waits to be elected, and then works until ctx ends or a write is refused.
func lead(ctx context.Context, connection *cluster.Connection, lease clientv3.LeaseID) error {
	fmt.Println("campaigning")
	var election *concurrency.Election
	campaign := func(client *clientv3.Client) error {
		// With the same lease, the candidate keeps its place in the queue.
		session, err := concurrency.NewSession(client, concurrency.WithLease(lease))
		if err != nil {
			return err
		}
		session.Orphan() // Leaves the renewals to keepAlive.
		election = concurrency.NewElection(session, "/elections/reports")
		return election.Campaign(ctx, fmt.Sprint("go-", os.Getpid()))
	}
	for err := connection.Call(ctx, campaign); err != nil; err = connection.Call(ctx, campaign) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		log.Printf("campaigning again: %v", err)
		time.Sleep(time.Second)
	}
	// Every later leader has a larger token. Send it with writes to other systems, and have them refuse smaller ones.
	token := election.Rev()
	fmt.Println("leading with token", token)

	// The process may be paused at any point, so every write is fenced: it requires that this leader's key exists.
	fence := clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", token)
	for number := 1; ctx.Err() == nil; number++ {
		write := clientv3.OpPut("/reports/latest", fmt.Sprintf("report %d, token %d", number, token))
		once, cancel := cluster.Once(ctx)
		var response *clientv3.TxnResponse
		err := connection.Call(once, func(client *clientv3.Client) (err error) {
			response, err = client.Txn(once).If(fence).Then(write).Commit()
			return err
		})
		cancel()
		if err != nil {
			log.Printf("report %d may not have been written: %v", number, err)
		} else if !response.Succeeded {
			return errors.New("the write was refused")
		} else {
			fmt.Println("wrote report", number)
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	return context.Cause(ctx)
}
