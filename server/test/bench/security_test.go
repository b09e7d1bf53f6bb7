package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// secure gives a server the user shop, with twenty rules of which the last allows the topics t.>.
func secure(t testing.TB, s *harness.Server) {
	t.Helper()
	ask := func(requests ...string) {
		l := s.Dial()
		defer func() { _ = l.Conn().Close() }()
		for _, request := range requests {
			if got := l.Ask(request); strings.HasPrefix(got, "DATA") {
				l.Read()
			} else if !strings.HasPrefix(got, "+OK") {
				t.Fatalf("%s: %s", request, got)
			}
		}
	}
	requests := []string{"AUTH root secret", "USER ADD shop password=secret"}
	for i := range 19 {
		requests = append(requests, fmt.Sprintf("ACL ADD shop produce topic:other%d.>", i))
	}
	ask("USER ADD root admin=true password=secret")
	ask(append(requests, "ACL ADD shop produce,create topic:t.>")...)
}

// produceAs returns the thousands of records per second with which the Go client fills a new topic.
func produceAs(s *harness.Server, topic string, records int, options ...trunkline.Option) (float64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), runPatience)
	defer cancel()
	c, err := trunkline.Dial(ctx, s.Client, options...)
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }()
	p, err := c.NewProducer()
	if err != nil {
		return 0, err
	}
	m, start, failed := &trunkline.Message{Value: bytes.Repeat([]byte("v"), recordBytes)}, time.Now(), error(nil)
	done := func(_ trunkline.Ack, err error) { // one partition: one callback at a time
		if err != nil {
			failed = err
		}
	}
	for range records {
		if err := p.Produce(ctx, topic, m, done); err != nil {
			return 0, err
		}
	}
	err = p.Close(ctx)
	return float64(records) / 1e3 / time.Since(start).Seconds(), errors.Join(err, failed)
}

// securedLoad publishes to a server, with the options for our client and those for nats.go.
type securedLoad struct {
	server  *harness.Server
	ours    []trunkline.Option
	library []nats.Option
}

// startSecured returns an open server, one with permissions, and one with TLS too.
func startSecured(t testing.TB) (open, checked, encrypted securedLoad) {
	ca := testcert.NewCA(t)
	open = securedLoad{server: harness.Start(t)}
	checked = securedLoad{harness.Start(t), []trunkline.Option{trunkline.WithPassword("shop", "secret")}, []nats.Option{nats.UserInfo("shop", "secret")}}
	encrypted = securedLoad{harness.StartIn(t, append(ca.Env(ca.Server(t)), "TRUNKLINE_TLS_ALLOW_PLAIN=true")),
		append(slices.Clone(checked.ours), trunkline.WithTLS(ca.Config())), append(slices.Clone(checked.library), nats.Secure(ca.Config()))}
	secure(t, checked.server)
	secure(t, encrypted.server)
	return open, checked, encrypted
}

// run publishes to a new topic with batches of our client, or one by one with nats.go.
func (l securedLoad) run(batches bool, records int) (float64, error) {
	topic := fmt.Sprint("t.", time.Now().UnixNano())
	if _, err := produceAs(l.server, topic, 1, l.ours...); err != nil {
		return 0, err
	}
	if batches {
		return produceAs(l.server, topic, 10*records, l.ours...)
	}
	return publishAsync(l.server.Client, topic, records, l.library...)
}

// runInTurn returns the rate of each load. Each round begins with another one.
func runInTurn(b *testing.B, loads []securedLoad, round int, batches bool) []float64 {
	got := make([]float64, len(loads))
	for i := range loads {
		at := (round + i) % len(loads)
		rate, err := loads[at].run(batches, 50_000)
		if err != nil {
			b.Fatal(err)
		}
		got[at] = rate
	}
	return got
}

// securedRounds is high, because the goal is a difference of 3 %.
const securedRounds = 41

// BenchmarkSecured compares publishing with permissions, and with TLS too, with that to an open server. Each round has
// the three in another order.
func BenchmarkSecured(b *testing.B) {
	describe()
	for b.Loop() {
		open, checked, encrypted := startSecured(b)
		loads := []securedLoad{open, checked, encrypted}
		ours := slices.Concat(pidsOf(open.server), pidsOf(checked.server)[1:], pidsOf(encrypted.server)[1:])
		for name, batches := range map[string]bool{"batches": true, "async": false} {
			var rates, permissions, tls []float64
			inPairs(b, securedRounds, ours, func(round int) []float64 { return runInTurn(b, loads, round, batches) }, func(got []float64) {
				rates, permissions, tls = append(rates, got[0]), append(permissions, got[1]/got[0]), append(tls, got[2]/got[0])
			})
			b.Logf("%s: open %s thousand records/s; ratio with permissions %s, with TLS too %s", name, spread(rates), spread(permissions), spread(tls))
		}
	}
}

const (
	shopLogin  = `CONNECT {"verbose":false,"user":"shop","pass":"secret"}` + "\r\n"
	wrongLogin = `CONNECT {"verbose":false,"user":"shop","pass":"guess"}` + "\r\n"
)

// besiege holds connections with half a login, and fails 50 logins a second, until stop is called. stop returns how many
// have failed.
func besiege(t testing.TB, s *harness.Server, halfOpen int) (stop func() int) {
	var held crowd
	for range halfOpen {
		nc, err := net.Dial("tcp", s.Client)
		if err != nil {
			t.Fatal(errors.Join(err, held.close()))
		}
		held = append(held, nc)
		_, _ = nc.Write([]byte(shopLogin[:30])) // the server may have closed it
	}
	ctx, cancel := context.WithCancel(context.Background())
	var guesses sync.WaitGroup
	failed := 0
	guesses.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
			if nc, err := net.Dial("tcp", s.Client); err == nil {
				if ping(nc, wrongLogin) != nil {
					failed++
				}
				_ = nc.Close()
			}
		}
	})
	return func() int {
		cancel()
		guesses.Wait()
		_ = held.close()
		return failed
	}
}

// logInAtOnce returns the seconds after which some clients have logged in with a password.
func logInAtOnce(s *harness.Server, clients int) (float64, error) {
	return logInEach(s, slices.Repeat([]string{shopLogin}, clients))
}

// logInEach works like logInAtOnce, with one client for each CONNECT.
func logInEach(s *harness.Server, connects []string) (float64, error) {
	all, start := make(crowd, len(connects)), time.Now()
	var logins errgroup.Group
	for i := range all {
		logins.Go(func() (err error) {
			if all[i], err = net.Dial("tcp", s.Client); err != nil {
				return err
			}
			return ping(all[i], connects[i])
		})
	}
	err := logins.Wait()
	took := time.Since(start).Seconds()
	return took, errors.Join(err, slices.DeleteFunc(all, func(nc net.Conn) bool { return nc == nil }).close())
}

// BenchmarkStrangers is what a lone producer notices of 2,000 half-open connections and 50 failed logins a second, what
// they take of memory, and how long 1,000 clients need to log in.
func BenchmarkStrangers(b *testing.B) {
	describe()
	for b.Loop() {
		s := forCrowds(b)
		secure(b, s)
		p99 := func(int) (float64, error) { return lone(s, shopLogin, "t.lone", 5*loneRecords) }
		before, _, _ := memory(s.PID())
		var resident, rates, calm, besieged []float64
		ratios(b, "p99", pidsOf(s), func(round int) (float64, error) {
			stop, start := besiege(b, s, 2000), time.Now()
			ms, err := p99(round)
			now, _, _ := memory(s.PID())
			resident, rates = append(resident, now), append(rates, float64(stop())/time.Since(start).Seconds())
			harness.Eventually(b, "the strangers have gone", func() bool {
				open, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", s.PID()))
				return len(open) < 200
			})
			return ms, err
		}, p99)
		for range 5 {
			alone, err := logInAtOnce(s, 1000)
			stop := besiege(b, s, 2000)
			beside, other := logInAtOnce(s, 1000)
			if stop(); err != nil || other != nil {
				b.Fatal(err, other)
			}
			calm, besieged = append(calm, alone), append(besieged, beside)
		}
		b.Logf("failed logins per second %s; resident MiB %.0f before, at most %.0f", spread(rates), before, slices.Max(resident))
		b.Logf("seconds for 1,000 logins: %s, beside the strangers %s", spread(calm), spread(besieged))
	}
}

// TestSecurityIsMeasurable runs a little of what the benchmarks run.
func TestSecurityIsMeasurable(t *testing.T) {
	_, checked, encrypted := startSecured(t)
	stop := besiege(t, checked.server, 10)
	_, errLogins := logInAtOnce(checked.server, 10)
	_, errLone := lone(checked.server, shopLogin, "t.lone", 10)
	_, errAsync := encrypted.run(false, 10)
	if stop(); errors.Join(errLogins, errLone, errAsync) != nil {
		t.Error(errLogins, errLone, errAsync)
	}
}
