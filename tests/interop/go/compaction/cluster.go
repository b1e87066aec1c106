package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Three members, as child processes.
type cluster struct {
	programs, dir    string
	endpoints, peers []string
	members          [3]*exec.Cmd
}

func startCluster(programs, dir string, ports []string) *cluster {
	c := &cluster{programs: programs, dir: dir}
	for at := range c.members {
		c.endpoints = append(c.endpoints, "http://127.0.0.1:"+ports[2*at])
		c.peers = append(c.peers, "http://127.0.0.1:"+ports[2*at+1])
	}
	for at := range c.members {
		c.start(at)
	}
	return c
}

func (c *cluster) start(at int) {
	name := fmt.Sprint("m", at)
	member := exec.Command(filepath.Join(c.programs, "quorate"),
		"--name="+name, "--data-dir="+filepath.Join(c.dir, name), "--quorate-wal-segment-bytes=4194304",
		fmt.Sprintf("--initial-cluster=m0=%s,m1=%s,m2=%s", c.peers[0], c.peers[1], c.peers[2]),
		"--listen-client-urls="+c.endpoints[at], "--advertise-client-urls="+c.endpoints[at],
		"--listen-peer-urls="+c.peers[at], "--initial-advertise-peer-urls="+c.peers[at])
	log := must(os.OpenFile(filepath.Join(c.dir, name+".log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600))
	defer log.Close()
	member.Stderr = log
	// Ends the member even if this program is killed.
	member.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(member.Start())
	c.members[at] = member
}

func (c *cluster) stop() {
	for _, member := range c.members {
		_ = member.Process.Kill()
		_ = member.Wait()
	}
}

// Restarts one member after the other, as an upgrade does.
func (c *cluster) restart() {
	for at, member := range c.members {
		check(member.Process.Signal(syscall.SIGTERM))
		_ = member.Wait() // Like etcd, a member ends by the signal.
		c.start(at)
		c.ctl("endpoint", "health")
	}
}

// Runs quoratectl, again if it fails, since a member may still be starting.
func (c *cluster) ctl(arguments ...string) {
	arguments = append(arguments, "--endpoints="+strings.Join(c.endpoints, ","))
	check(eventually(func(ctx context.Context) error {
		output, err := exec.CommandContext(ctx, filepath.Join(c.programs, "quoratectl"), arguments...).CombinedOutput()
		if err != nil {
			return fmt.Errorf("quoratectl %v: %w: %s", arguments, err, bytes.TrimSpace(output))
		}
		return nil
	}))
}

// Waits until the members serve count watchers together.
func (c *cluster) awaitWatchers(count int) {
	gauge := regexp.MustCompile(`(?m)^etcd_debugging_mvcc_watcher_total (\d+)`)
	client := http.Client{Transport: &http.Transport{}, Timeout: waitMax}
	check(eventually(func(context.Context) error {
		found := 0
		for _, endpoint := range c.endpoints {
			response := must(client.Get(endpoint + "/metrics"))
			page := must(io.ReadAll(response.Body))
			response.Body.Close()
			found += must(strconv.Atoi(string(gauge.FindSubmatch(page)[1])))
		}
		if found != count {
			return fmt.Errorf("%d watchers instead of %d", found, count)
		}
		return nil
	}))
}

// Only a failing check waits this long.
const waitMax = 30 * time.Second

// Repeats attempt until it succeeds, and returns its last error after waitMax.
func eventually(attempt func(context.Context) error) error {
	for deadline := time.Now().Add(waitMax); ; time.Sleep(50 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), waitMax/3)
		err := attempt(ctx)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// Ends the run on an unexpected error. A panic lets main stop the members.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}
