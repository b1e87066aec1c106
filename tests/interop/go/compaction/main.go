// Unchanged programs with etcd's Go client follow a prefix that has a retention rule across compactions and rolling
// restarts. tests/interop/compaction.sh runs this:
//
//	compaction PROGRAMS DIR PORT...
//
// None of the programs asks for progress notifications or reads again, so each resumes at a compacted revision.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"go.etcd.io/etcd/client/v3/naming/resolver"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
)

const (
	service  = "services/orders"
	election = "/elections/reports"
	// Longer than the run, so that no lease expires by accident.
	ttlSeconds = 900
	// Each round has compactions and a rolling restart.
	rounds, compactionsPerRound = 2, 3
)

// A program that has begun to watch. verify changes what it follows, and checks what it sees.
type program struct {
	name   string
	verify func() error
}

type run struct {
	ctx     context.Context
	cluster *cluster
	// The client of everything but the programs.
	operator *clientv3.Client
}

func main() {
	if !passes() {
		os.Exit(1)
	}
}

func passes() bool {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	r := &run{ctx: ctx, cluster: startCluster(os.Args[1], os.Args[2], os.Args[3:])}
	defer r.cluster.stop()
	r.cluster.ctl("endpoint", "health")
	for _, prefix := range []string{"/quiet/", "/changed/", service + "/", election + "/"} {
		r.cluster.ctl("retention", "set", prefix, "--keep=30d")
	}
	r.operator = r.connect()

	programs := []program{
		{"a watch without earlier events", r.plainWatch("/quiet/", false)},
		{"a watch with earlier events", r.plainWatch("/changed/", true)},
		{"the gRPC resolver", r.nameResolver()},
		{"a standby in Campaign", r.standby()},
		{"a watch without a rule is canceled", r.watchWithoutRule()},
	}
	r.cluster.awaitWatchers(len(programs))
	for range rounds {
		for range compactionsPerRound {
			r.candidateComesAndGoes()
			r.put("/busy/counter", "1")
			must(r.operator.Compact(ctx, r.put("/busy/counter", "2"), clientv3.WithCompactPhysical()))
		}
		r.cluster.restart()
		// A write through an old connection could fail with an unknown outcome.
		r.operator = r.connect()
	}

	hasPassed := true
	for _, program := range programs {
		outcome := "passed"
		if err := program.verify(); err != nil {
			hasPassed, outcome = false, "FAILED: "+err.Error()
		}
		fmt.Printf("interop compaction: %s: %s\n", program.name, outcome)
	}
	return hasPassed
}

// A client with the default options, apart from its log.
func (r *run) connect() *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: r.cluster.endpoints, Logger: zap.NewNop()}))
}

// Returns the revision of the write.
func (r *run) put(key, value string) int64 {
	return must(r.operator.Put(r.ctx, key, value)).Header.Revision
}

// Watches prefix, whose key has been written before.
func (r *run) watch(prefix string) clientv3.WatchChan {
	r.put(prefix+"port", "initial")
	// A watch without events may resume at the revision at which it was created, and would repeat that write.
	r.put("/busy/counter", "0")
	client := r.connect()
	// Each member must have applied both writes, whichever one the watch goes to.
	r.cluster.ctl("endpoint", "health")
	return client.Watch(r.ctx, prefix, clientv3.WithPrefix())
}

// Checks that the next response is exactly the put of value.
func expectPut(watch clientv3.WatchChan, value string) error {
	select {
	case response := <-watch:
		if err := response.Err(); err != nil {
			return err
		}
		if len(response.Events) != 1 || string(response.Events[0].Kv.Value) != value {
			return fmt.Errorf("got %v instead of the put of %q", response.Events, value)
		}
		return nil
	case <-time.After(waitMax):
		return fmt.Errorf("the put of %q did not arrive", value)
	}
}

func (r *run) plainWatch(prefix string, hasEarlierEvents bool) func() error {
	watch := r.watch(prefix)
	change := func(value string) error {
		r.put(prefix+"port", value)
		return expectPut(watch, value)
	}
	if hasEarlierEvents {
		check(change("first"))
		check(change("second"))
	}
	return func() error { return change("last") }
}

func (r *run) watchWithoutRule() func() error {
	watch := r.watch("/plain/")
	return func() error {
		r.put("/plain/port", "last")
		if err := expectPut(watch, "last"); !errors.Is(err, rpctypes.ErrCompacted) {
			return fmt.Errorf("not canceled as compacted: %v", err)
		}
		return nil
	}
}

// A gRPC server that is registered with a lease.
type instance struct {
	address string
	lease   clientv3.LeaseID
}

func (r *run) register() instance {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	go server.Serve(listener)
	it := instance{listener.Addr().String(), must(r.operator.Grant(r.ctx, ttlSeconds)).ID}
	manager := must(endpoints.NewManager(r.operator, service))
	endpoint := endpoints.Endpoint{Addr: it.address}
	check(manager.AddEndpoint(r.ctx, service+"/"+it.address, endpoint, clientv3.WithLease(it.lease)))
	return it
}

func (r *run) nameResolver() func() error {
	current := r.register()
	connection := must(grpc.NewClient("etcd:///"+service, grpc.WithResolvers(must(resolver.NewBuilder(r.connect()))),
		grpc.WithTransportCredentials(insecure.NewCredentials())))
	reachesCurrent := func(ctx context.Context) error {
		var reached peer.Peer
		_, err := healthpb.NewHealthClient(connection).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Peer(&reached))
		if err == nil && reached.Addr.String() != current.address {
			return errors.New("calls still go to the old address")
		}
		return err
	}
	// The old server keeps running, so only the watch can move the calls.
	replace := func() error {
		old := current
		current = r.register()
		must(r.operator.Revoke(r.ctx, old.lease))
		return eventually(reachesCurrent)
	}
	check(eventually(reachesCurrent))
	check(replace())
	return replace
}

// Starts a candidate, and waits until it is the last of count in the queue. The channel gets the result of Campaign.
func (r *run) campaign(ctx context.Context, client *clientv3.Client, count int64) (*concurrency.Session, chan error) {
	session := must(concurrency.NewSession(client, concurrency.WithTTL(ttlSeconds)))
	result := make(chan error, 1)
	go func() { result <- concurrency.NewElection(session, election).Campaign(ctx, "candidate") }()
	check(eventually(func(ctx context.Context) error {
		queue, err := r.operator.Get(ctx, election+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && queue.Count != count {
			return fmt.Errorf("%d candidates instead of %d", queue.Count, count)
		}
		return err
	}))
	return session, result
}

func (r *run) standby() func() error {
	leader, elected := r.campaign(r.ctx, r.connect(), 1)
	check(<-elected)
	_, result := r.campaign(r.ctx, r.connect(), 2)
	return func() error {
		select {
		case err := <-result:
			return fmt.Errorf("its campaign ended while the leader was there: %v", err)
		default:
		}
		must(r.operator.Revoke(r.ctx, leader.Lease()))
		select {
		case err := <-result:
			return err
		case <-time.After(waitMax):
			return errors.New("it did not take over")
		}
	}
}

// A third candidate queues behind the standby and gives up, so a key with a lease is created and deleted.
func (r *run) candidateComesAndGoes() {
	ctx, giveUp := context.WithCancel(r.ctx)
	session, result := r.campaign(ctx, r.operator, 3)
	giveUp()
	if <-result == nil {
		panic("the third candidate was elected")
	}
	check(session.Close())
}
