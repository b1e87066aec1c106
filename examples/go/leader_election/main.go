// Leader election: of all running copies, only the leader writes reports. Start it in several terminals:
//
//	go run -C examples/go ./leader_election
//
// Ctrl-C hands over at once. A leader that loses its lease exits with an error, for its supervisor to restart it.
// QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func main() {
	endpoints := strings.Split(cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "127.0.0.1:2379"), ",")
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, DialKeepAliveTime: 10 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	log.Print("connecting to ", endpoints)
	session, err := concurrency.NewSession(client, concurrency.WithTTL(5)) // A lease that is renewed in the background.
	if err != nil {
		log.Fatal(err)
	}
	interrupted, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, stop := context.WithCancelCause(interrupted)
	context.AfterFunc(session.Ctx(), func() { stop(errors.New("the lease is lost")) })
	// Campaign may block while no member is reachable, even after ctx has ended. Closing the client unblocks it.
	context.AfterFunc(ctx, func() { time.AfterFunc(5*time.Second, func() { client.Close() }) })

	err = lead(ctx, session)
	session.Close() // Revokes the lease, so that the next candidate need not wait for it to expire.
	if interrupted.Err() == nil {
		log.Fatalf("stopped: %v", err)
	}
}

// lead waits to be elected, and then works until ctx ends or a write is refused.
func lead(ctx context.Context, session *concurrency.Session) error {
	election := concurrency.NewElection(session, "/elections/reports")
	fmt.Println("campaigning")
	value := fmt.Sprint("go-", os.Getpid())
	for err := election.Campaign(ctx, value); err != nil; err = election.Campaign(ctx, value) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		log.Printf("campaigning again: %v", err)
		time.Sleep(time.Second)
	}
	// Every later leader has a larger token. Send it with writes to other systems, and have them refuse smaller ones.
	token := election.Rev()
	fmt.Println("leading with token", token)

	// The session may notice late that its lease has expired, and the process may be paused at any point.
	// So every write is fenced: it takes effect only if this leader's key still exists.
	fence := clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", token)
	for number := 1; ctx.Err() == nil; number++ {
		write := clientv3.OpPut("/reports/latest", fmt.Sprintf("report %d, token %d", number, token))
		response, err := session.Client().Txn(ctx).If(fence).Then(write).Commit()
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
