// Plain gRPC calls: increments a counter with a compare-and-swap.
//
//	go run -C examples/go ./grpc_client
//
// The stubs are those of etcd's API module. QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
package main

import (
	"context"
	"fmt"
	"log"
	"strconv"
	"time"

	"examples/cluster"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second) // By default, a call has no deadline.
	defer cancel()
	count, err := increment(ctx, []byte("/counters/visits"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("visits:", count)
}

func increment(ctx context.Context, key []byte) (int64, error) {
	var connection cluster.Connection
	for {
		var read *pb.RangeResponse
		err := connection.Call(ctx, func(client *clientv3.Client) (err error) {
			read, err = pb.NewKVClient(client.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: key})
			return err
		})
		if err != nil {
			return 0, fmt.Errorf("cannot read the counter: %w", err)
		}
		var count, revision int64 // The revision of a missing key compares equal to 0.
		if len(read.Kvs) > 0 {
			revision = read.Kvs[0].ModRevision
			if count, err = strconv.ParseInt(string(read.Kvs[0].Value), 10, 64); err != nil {
				return 0, fmt.Errorf("the counter is not a number: %w", err)
			}
		}
		unchanged := &pb.Compare{Key: key, Target: pb.Compare_MOD, Result: pb.Compare_EQUAL,
			TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}
		put := &pb.PutRequest{Key: key, Value: strconv.AppendInt(nil, count+1, 10)}
		txn := &pb.TxnRequest{
			Compare: []*pb.Compare{unchanged},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}},
		}
		// All attempts have the same request id, so a repetition gets the response of the first.
		once, cancel := cluster.Once(ctx)
		var response *pb.TxnResponse
		err = connection.Call(once, func(client *clientv3.Client) (err error) {
			response, err = pb.NewKVClient(client.ActiveConnection()).Txn(once, txn)
			return err
		})
		cancel()
		if err != nil {
			// Starting over, with another id, could count twice.
			return 0, fmt.Errorf("the increment may or may not have happened: %w", err)
		}
		if response.Succeeded {
			return count + 1, nil
		}
		// Another client was faster and nothing was written, so it is safe to start over.
	}
}
