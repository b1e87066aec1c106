// Plain gRPC, without a client library: increments a counter with a compare-and-swap.
//
//	go run -C examples/go ./grpc_client
//
// The stubs are those of etcd's API module. QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

func main() {
	// gRPC connects to the first member that is reachable.
	var members resolver.State
	for endpoint := range strings.SplitSeq(cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "127.0.0.1:2379"), ",") {
		members.Addresses = append(members.Addresses, resolver.Address{Addr: endpoint})
	}
	cluster := manual.NewBuilderWithScheme("quorate")
	cluster.InitialState(members)
	plaintext := grpc.WithTransportCredentials(insecure.NewCredentials())
	connection, err := grpc.NewClient("quorate:///cluster", grpc.WithResolvers(cluster), plaintext)
	if err != nil {
		log.Fatal(err)
	}
	defer connection.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	count, err := increment(ctx, pb.NewKVClient(connection), []byte("/counters/visits"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("visits:", count)
}

func increment(ctx context.Context, kv pb.KVClient, key []byte) (int64, error) {
	for {
		read, err := kv.Range(ctx, &pb.RangeRequest{Key: key})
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
		response, err := kv.Txn(ctx, &pb.TxnRequest{
			Compare: []*pb.Compare{unchanged},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}},
		})
		if err != nil {
			// After a timeout or a lost connection, starting over could count twice.
			return 0, fmt.Errorf("the increment may or may not have happened: %w", err)
		}
		if response.Succeeded {
			return count + 1, nil
		}
		// Another client was faster and nothing was written, so it is safe to start over.
	}
}
