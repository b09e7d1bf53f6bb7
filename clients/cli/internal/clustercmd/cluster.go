package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// cluster runs the processes.
type cluster struct {
	*plan
	pause  time.Duration
	events chan event // needs no buffer: start and up read it all the time
	held   []event    // warnings during the start
	shown  repeats
	pids   map[int]int // of the brokers
	note   func(format string, args ...any)

	brokers, stores      sync.WaitGroup
	endBrokers, endStore context.CancelFunc
}

func newCluster(p *plan, pause time.Duration) *cluster {
	return &cluster{plan: p, pause: pause, events: make(chan event), pids: make(map[int]int), shown: repeats{}, endBrokers: func() {}, endStore: func() {}}
}

var startupWait = regexp.MustCompile(` WARN  (waiting for |startup is waiting)`)

// start starts all programs. The first broker founds the cluster before the others join it, except that voters wait for
// each other, and so must start together.
func (c *cluster) start(ctx context.Context, t tools, env func(string) string) error {
	if err := c.startStore(ctx, t); err != nil {
		return err
	}
	var own context.Context
	own, c.endBrokers = context.WithCancel(context.WithoutCancel(ctx))
	for i := 1; i <= c.Brokers; i++ {
		b := c.broker(t.server, i, env)
		c.brokers.Go(func() { b.keep(own, c.pause, c.events) })
		foundsAlone := i == 1 && !c.OnQuorum
		if !foundsAlone && i < c.Brokers {
			continue
		}
		if err := c.await(ctx, startPatience, func() bool { return len(c.pids) == i }); err != nil {
			return err
		}
	}
	c.held = slices.DeleteFunc(c.held, func(e event) bool { return startupWait.MatchString(e.text) }) // these waits are over
	return nil
}

// startStore starts a separate metadata store if the cluster needs its own, and waits until it can be reached.
func (c *cluster) startStore(ctx context.Context, t tools) error {
	if c.OnQuorum {
		return nil
	}
	if c.Servers == "" {
		z, err := c.ownStore(t)
		if err != nil {
			return err
		}
		var own context.Context
		own, c.endStore = context.WithCancel(context.WithoutCancel(ctx)) // it ends after the brokers
		c.stores.Go(func() { z.keep(own, storePause, c.events) })
	}
	return c.reach(ctx)
}

// ownStore returns the program of the metadata store.
func (c *cluster) ownStore(t tools) (*program, error) {
	if c.OnEtcd {
		return c.etcd(t.etcd), nil
	}
	return c.zookeeper(t.java)
}

// reach waits until a server of the ensemble accepts connections.
func (c *cluster) reach(ctx context.Context) error {
	patience := startPatience
	if c.Servers != "" {
		patience = reachPatience
	}
	var last error
	err := c.await(ctx, patience, func() bool {
		for at := range strings.SplitSeq(c.ensemble(), ",") {
			if last = c.serves(at); last == nil {
				return true
			}
		}
		return false
	})
	if errors.Is(err, errSlow) {
		return fmt.Errorf("%s cannot be reached: %w", c.store(), last)
	}
	return err
}

// serves returns nil if a server of the store accepts connections. The cluster's own one must also answer that it
// serves requests; others may have that question turned off.
func (c *cluster) serves(at string) error {
	nc, err := net.DialTimeout("tcp", at, time.Second)
	if err != nil {
		return err
	}
	defer nc.Close()
	if c.Servers != "" {
		return nil
	}
	_ = nc.SetDeadline(time.Now().Add(time.Second)) // fails only on a closed connection, as the next call does
	question, serving := "srvr", "Mode: "
	if c.OnEtcd {
		question, serving = "GET /health HTTP/1.0\r\n\r\n", `"health":"true"`
	}
	if _, err := io.WriteString(nc, question); err != nil {
		return err
	}
	if answer, err := io.ReadAll(nc); err != nil || !strings.Contains(string(answer), serving) {
		return errors.Join(errors.New("it does not serve requests yet"), err)
	}
	return nil
}

var errSlow = errors.New("it takes too long")

// await handles events until done returns true. It returns an error if a program ends before that.
func (c *cluster) await(ctx context.Context, patience time.Duration, done func() bool) error {
	limit := time.NewTimer(patience)
	defer limit.Stop()
	tick := time.NewTicker(pollPause)
	defer tick.Stop()
	notice := time.NewTicker(noticePause)
	defer notice.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-notice.C:
			c.note("Waiting for the cluster to start; %d of %d brokers are ready. The logs are in %s.", len(c.pids), c.Brokers, c.dir)
		case <-limit.C:
			return fmt.Errorf("the cluster does not start within %v: %w; with --data DIR, the logs of the brokers stay in that directory", patience, errSlow)
		case <-ctx.Done():
			return ctx.Err()
		case e := <-c.events:
			switch e.kind {
			case ready:
				c.pids[e.of.broker] = e.pid
			case removed: // its refusal advises what does not apply here
				c.pids[e.of.broker], c.held = 0, append(slices.DeleteFunc(c.held, func(said event) bool { return said.of == e.of }), e)
			case said:
				c.held = append(c.held, e)
			case ended:
				return fmt.Errorf("%v did not start (%s); its last lines:\n  %s", e.of, e.text, strings.ReplaceAll(cmp.Or(e.last, "none"), "\n", "\n  "))
			}
		}
	}
	return nil
}

// stop ends the brokers and then the metadata store, and waits for them.
func (c *cluster) stop() {
	c.endBrokers()
	c.brokers.Wait()
	c.endStore()
	c.stores.Wait()
}

// meet waits until all brokers are connected to each other and know the controller. If that takes long, the cluster can
// be used all the same.
func (c *cluster) meet(ctx context.Context) error {
	err := c.await(ctx, meetPatience, func() bool {
		return !slices.ContainsFunc(c.running(), func(i int) bool { return !sees(ctx, c.inside(i), len(c.running())) })
	})
	if errors.Is(err, errSlow) {
		return nil
	}
	return err
}

// running returns the brokers that have started, which removed ones have not.
func (c *cluster) running() []int {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.pids)), func(i int) bool { return c.pids[i] == 0 })
}

// sees reports whether the broker at an address is connected to all n brokers and knows the controller.
func sees(ctx context.Context, at string, n int) (all bool) {
	ask(ctx, at, func(ctx context.Context, c *trunkline.Client) {
		info, err := c.ClusterInfo(ctx)
		if err != nil {
			return
		}
		for _, b := range info.Brokers {
			if b.State == stateRunning {
				n--
			}
		}
		all = n <= 0 && info.Controller != nil
	})
	return all
}

func hasTopic(ctx context.Context, url, name string) (has bool) {
	ask(ctx, url, func(ctx context.Context, c *trunkline.Client) {
		_, err := c.TopicInfo(ctx, name)
		has = err == nil
	})
	return has
}

// ask calls do with a connection, if there is one within a second.
func ask(ctx context.Context, url string, do func(context.Context, *trunkline.Client)) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	c, err := trunkline.Dial(ctx, url, trunkline.WithName("trunkline-cli"), trunkline.WithoutRetry())
	if err != nil {
		return
	}
	defer c.Close()
	do(ctx, c)
}
