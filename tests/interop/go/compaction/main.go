// Unchanged programs with etcd's Go client and Node's etcd3 follow their keys across compactions and rolling restarts
// of a new cluster, with only its initial rule. tests/interop/compaction.sh runs this:
//
//	compaction PROGRAMS DIR PORT...
//
// DIR contains standby.js with its packages, and gets the data of the members.
//
// None of the programs asks for progress notifications or reads again, so each resumes at a compacted revision.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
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
	service  = "services/web"
	election = "/elections/reports"
	// Longer than the run, so that no lease expires by accident.
	ttlSeconds = 900
	// Each round has compactions and a rolling restart.
	rounds, compactionsPerRound = 2, 3
	// So many locks come and go in each round.
	locksPerRound = 50_000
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
	r.operator = r.connect()

	programs := []program{
		{"a watch without earlier events", r.plainWatch("/quiet/", false)},
		{"a watch with earlier events", r.plainWatch("/changed/", true)},
		{"the gRPC resolver", r.nameResolver()},
		{"a standby in Campaign", r.standby()},
		{"a standby and an observer of Node's etcd3", r.nodeStandby()},
		{"a watch that has missed a value is canceled", r.lateWatch()},
	}
	// Node has two watchers, and the late watch has none yet.
	r.cluster.awaitWatchers(len(programs))
	for round := range rounds {
		before := r.put("/busy/counter", "0")
		r.locksComeAndGo(round * locksPerRound)
		for range compactionsPerRound {
			r.candidateComesAndGoes()
			r.put("/busy/counter", "1")
			must(r.operator.Compact(ctx, r.put("/busy/counter", "2"), clientv3.WithCompactPhysical()))
		}
		r.awaitForgotten(before)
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

func (r *run) lateWatch() func() error {
	missed := r.put("/plain/port", "first")
	r.put("/plain/port", "last")
	return func() error {
		watch := r.operator.Watch(r.ctx, "/plain/", clientv3.WithPrefix(), clientv3.WithRev(missed))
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

// The leader of the election "scheduler" leaves, and standby.js must notice that.
func (r *run) nodeStandby() func() error {
	lease := must(r.operator.Grant(r.ctx, ttlSeconds)).ID
	must(r.operator.Put(r.ctx, "election/scheduler/1", "leader", clientv3.WithLease(lease)))
	script := filepath.Join(r.cluster.dir, "standby.js")
	node := exec.CommandContext(r.ctx, "node", script, strings.Join(r.cluster.endpoints, ","))
	node.Stderr = os.Stderr
	node.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	lines := bufio.NewScanner(must(node.StdoutPipe()))
	check(node.Start())
	expect := func(line string) error {
		defer time.AfterFunc(waitMax, func() { _ = node.Process.Kill() }).Stop()
		if !lines.Scan() || lines.Text() != line {
			return fmt.Errorf("got %q instead of %q", lines.Text(), line)
		}
		return nil
	}
	check(expect("waiting"))
	return func() error {
		must(r.operator.Revoke(r.ctx, lease))
		return errors.Join(expect("took over"), node.Wait())
	}
}

// Creates and deletes keys, every second one with a lease. Their names have no common directory, or one that they
// share with a watched prefix.
func (r *run) locksComeAndGo(first int) {
	names := []string{"/locks/%d/694d", "lock%d/694d", "%x/694d", "election/job%d/694d", "services/lock-%d"}
	leases := []clientv3.LeaseID{clientv3.NoLease, must(r.operator.Grant(r.ctx, ttlSeconds)).ID}
	var puts, deletions []clientv3.Op
	for number := first; number < first+locksPerRound; number++ {
		key := fmt.Sprintf(names[number%len(names)], uint32(number)*0x9e3779b1)
		puts = append(puts, clientv3.OpPut(key, "", clientv3.WithLease(leases[number%2])))
		deletions = append(deletions, clientv3.OpDelete(key))
		if len(puts) == 125 {
			must(r.operator.Txn(r.ctx).Then(puts...).Commit())
			must(r.operator.Txn(r.ctx).Then(deletions...).Commit())
			puts, deletions = nil, nil
		}
	}
}

// Waits until the leader has forgotten the deletions of locks after revision. Only that cancels a watch of unused keys.
func (r *run) awaitForgotten(revision int64) {
	check(eventually(func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		response := <-r.operator.Watch(ctx, "services/lock-unused/", clientv3.WithPrefix(), clientv3.WithRev(revision))
		if !errors.Is(response.Err(), rpctypes.ErrCompacted) {
			return errors.New("the tombstones of the locks are still there")
		}
		return nil
	}))
}
