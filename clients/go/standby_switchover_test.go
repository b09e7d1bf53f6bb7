package trunkline

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// clusterPair fakes the standby west and its primary east. Each has a mirror with the name of the other cluster.
type clusterPair struct {
	mu         sync.Mutex
	west, east Mirror
	refusal    string   // with which east answers MIRROR SWITCH
	applied    []string // the steps that have changed a state
	requests   int
	// interrupt is called after each request has taken effect. If it returns true, the connection is cut before the response.
	interrupt func(request int) bool
}

func newClusterPair() *clusterPair {
	return &clusterPair{
		west: Mirror{Name: "east", Standby: &Standby{Cluster: "west", Role: "standby", Peer: "east", PeerRole: "primary"}},
		east: Mirror{Name: "west", Standby: &Standby{Cluster: "east", Role: "primary", Peer: "west", PeerRole: "standby"}},
	}
}

func (p *clusterPair) respond(t *testing.T, m *Mirror, words []string) (response string, isCut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if words[0] != "MIRROR" {
		return "PONG\r\n", false
	}
	var body any = m
	switch s := m.Standby; {
	case words[1] == "LIST":
		body = answer.Mirrors{Mirrors: []Mirror{{Name: "kafka"}, *m}}
	case words[2] != m.Name:
		return "-ERR UNKNOWN_MIRROR there is no such mirror\r\n", false
	case m == &p.east && p.refusal != "":
		return "-ERR " + p.refusal + "\r\n", false
	case len(words) == 5:
		term, _ := strconv.ParseInt(words[4], 10, 64)
		next, err := switchover.State{Role: switchover.Role(s.Role), Term: s.Term}.Apply(switchover.Step{Action: switchover.Action(words[3]), Term: term})
		if err == nil && (words[3] != "promote" || len(s.Pending)+len(s.Obstacles) == 0) {
			s.Role, s.Term = string(next.Role), next.Term
			p.applied = append(p.applied, s.Cluster+" "+words[3])
			if p.west.Standby.Role != "standby" && p.east.Standby.Role == "primary" {
				t.Errorf("both clusters accept writes after %q", p.applied)
			}
		}
	}
	data, _ := json.Marshal(body)
	p.requests++
	return fmt.Sprintf("DATA %d\r\n%s\r\n", len(data), data), p.interrupt != nil && p.interrupt(p.requests)
}

func (p *clusterPair) switchOver(ctx context.Context, t *testing.T, o SwitchoverOptions) (Switchover, error) {
	var servers sync.WaitGroup
	defer servers.Wait()
	var clients []*Client
	for _, m := range []*Mirror{&p.west, &p.east} {
		c, err := Dial(t.Context(), "fake", WithDialer(func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			servers.Go(func() { p.serve(t, m, far) })
			return near, nil
		}))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		clients = append(clients, c)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return clients[0].SwitchOver(ctx, "east", clients[1], o)
}

func (p *clusterPair) serve(t *testing.T, m *Mirror, conn net.Conn) {
	defer conn.Close()
	if scripted.Play(conn, hello+"cut") != nil || conn.SetDeadline(time.Time{}) != nil {
		return
	}
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		response, isCut := p.respond(t, m, strings.Fields(lines.Text()))
		if isCut {
			return
		}
		conn.Write([]byte(response))
	}
}

const allSteps = "east fence, west promote, west finish, east demote, east finish"

func TestSwitchOverTakesStepsOrSaysWhyNot(t *testing.T) {
	fence := func(p *clusterPair) { p.east.Standby.Role, p.east.Standby.Term = "fenced", 1 }
	force := func(p *clusterPair) { p.west.Standby.Role, p.west.Standby.Term = "primary", 1 }
	afterFence := func(change func(*Standby)) func(*clusterPair) {
		return func(p *clusterPair) {
			p.interrupt = func(int) bool {
				if len(p.applied) > 0 {
					change(p.west.Standby)
				}
				return false
			}
		}
	}
	const fenced = "; the primary is still fenced, and refuses writes; repeat the command to continue, or add --abandon"
	for name, test := range map[string]struct {
		prepare      func(*clusterPair)
		options      SwitchoverOptions
		applied, err string
		steps        int
	}{
		"planned":            {applied: allSteps, steps: 5},
		"lag is no reason":   {prepare: func(p *clusterPair) { p.west.Lag = 7 }, applied: allSteps, steps: 5},
		"dry run":            {options: SwitchoverOptions{DryRun: true}, steps: 5},
		"already done":       {prepare: func(p *clusterPair) { force(p); p.east.Standby.Role = "standby" }},
		"abandoned":          {prepare: fence, options: SwitchoverOptions{Abandon: true}, applied: "west decline, east lift", steps: 2},
		"nothing to abandon": {options: SwitchoverOptions{Abandon: true}},
		"abandoned too late": {prepare: force, options: SwitchoverOptions{Abandon: true}, err: "has been promoted"},
		"no mirror back":     {prepare: func(p *clusterPair) { p.east.Standby.Peer = "north" }, err: "has no mirror of this cluster"},
		"wrong cluster":      {prepare: func(p *clusterPair) { p.east.Standby.Cluster = "north" }, err: "the other cluster is north"},
		"partial":            {prepare: func(p *clusterPair) { p.east.Standby.IsPartial = true }, err: "selects topics or groups"},
		"undecided":          {prepare: func(p *clusterPair) { p.west.Standby.Role = "" }, err: "not decided"},
		"stopped":            {prepare: func(p *clusterPair) { p.west.Standby.Stopped = "restored" }, err: "it has stopped: restored"},
		"far behind":         {prepare: func(p *clusterPair) { p.west.Standby.Pending = []string{"behind"} }, err: "this cluster: behind)"},
		"stale check":        {prepare: func(p *clusterPair) { p.east.CheckedSeconds = 100 }, err: "checked once more"},
		"no way back":        {prepare: func(p *clusterPair) { p.east.Error = "refused" }, err: "east: mirror west of the other cluster: refused"},
		"obstacle back":      {prepare: func(p *clusterPair) { p.east.Standby.Obstacles = []string{"no users"} }, err: "no users"},
		"dry run without an administrator": {
			prepare: func(p *clusterPair) { p.refusal = "NOT_ALLOWED no administrator" }, options: SwitchoverOptions{DryRun: true}, err: "NOT_ALLOWED",
		},
		"obstacle after the fence": {
			prepare: afterFence(func(s *Standby) { s.Obstacles = []string{"full"} }), applied: "east fence", steps: 1, err: "full" + fenced,
		},
		"timeout after the fence": {
			prepare: afterFence(func(s *Standby) { s.Pending = []string{"open"} }), applied: "east fence", steps: 2, err: "open)" + fenced,
		},
		"returning primary": {
			prepare: func(p *clusterPair) {
				force(p)
				p.east.CheckedSeconds = -1
				p.east.Standby.Differences = []Difference{{Topic: "orders"}}
			},
			applied: "east fence, east demote, east finish", steps: 3, err: ErrDiverged.Error(),
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newClusterPair()
				if test.prepare != nil {
					test.prepare(p)
				}
				result, err := p.switchOver(t.Context(), t, test.options)
				if (err == nil) != (test.err == "") || !strings.Contains(fmt.Sprint(err), test.err) {
					t.Errorf("got the error %v, want %q", err, test.err)
				}
				if got := strings.Join(p.applied, ", "); got != test.applied || len(result.Steps) != test.steps {
					t.Errorf("applied %q and reported %q, want %q and %d steps", got, result.Steps, test.applied, test.steps)
				}
			})
		})
	}
}

func TestSwitchOverSurvivesInterruptionAtEachRequest(t *testing.T) {
	const requests = 19 // of a switchover without an interruption
	for at := 1; at <= requests; at++ {
		for _, isKilled := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				p := newClusterPair()
				ctx, kill := context.WithCancel(t.Context())
				defer kill()
				p.interrupt = func(request int) bool {
					if request == at && isKilled {
						kill()
					}
					return request == at
				}
				_, err := p.switchOver(ctx, t, SwitchoverOptions{})
				if isKilled {
					namesFence := strings.Contains(fmt.Sprint(err), "add --abandon")
					if !errors.Is(err, context.Canceled) || len(p.applied) == 1 && !namesFence {
						t.Errorf("killed at request %d, after %q: %v", at, p.applied, err)
					}
					_, err = p.switchOver(t.Context(), t, SwitchoverOptions{})
				}
				if got := strings.Join(p.applied, ", "); err != nil || got != allSteps {
					t.Errorf("interrupted at request %d (killed: %v): applied %q: %v", at, isKilled, got, err)
				}
			})
		}
	}
}
