package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"
)

const (
	undecidedRead   anomaly = "undecided-read"
	missedPosting   anomaly = "missed-posting"
	wrongBalance    anomaly = "wrong-balance"
	openTransaction anomaly = "open-transaction"
)

// book is a partition with the postings of some accounts.
type book struct {
	topic     string
	partition int
}

func (b book) String() string { return fmt.Sprint(b.topic, "/", b.partition) }

var (
	bankTopics = []string{"checking", "savings"}
	books      = []book{{"checking", 0}, {"checking", 1}, {"savings", 0}}
)

const accounts = 12

// posting is a record that changes the balance of one account.
type posting struct {
	transfer        *transfer
	account, amount int
	value           string // unique
}

func (p *posting) book() book { return books[p.account%len(books)] }

// transferState is what the teller knows about a transaction.
type transferState string

const (
	undecided  transferState = "undecided"
	committing transferState = "committing"
	committed  transferState = "committed"
	aborted    transferState = "aborted"
)

// transfer is a transaction whose postings add up to zero.
type transfer struct {
	teller   string
	begin    time.Time
	postings []*posting
	state    transferState // guarded by ledger.mu
	course   string        // how it has ended; guarded by ledger.mu
}

func (p *posting) String() string {
	t := p.transfer
	return fmt.Sprintf("%q in %s (begun at %s, %s %s)", p.value, p.book(), clock(t.begin), t.state, t.course)
}

// promise is what a kind of reader gets.
type promise int

const (
	exactlyOnce promise = iota // each committed posting, in the order of its book
	atLeastOnce
	uncommitted // also the postings of other transactions
)

// auditor is a reader of all books.
type auditor struct {
	name    string
	promise promise
	read    []*posting
}

// ledger has the transfers of a run, and what each reader has got. It is safe for concurrent use.
type ledger struct {
	mu         sync.Mutex
	transfers  []*transfer
	postings   map[string]*posting // by value
	auditors   []*auditor
	lastCommit time.Time // the latest begin of a committed transfer
	found      findings
}

func newLedger() *ledger { return &ledger{postings: map[string]*posting{}, found: findings{}} }

// draft returns a transfer from one account to up to three others.
func (l *ledger) draft(teller string) *transfer {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &transfer{teller: teller, begin: time.Now(), state: undecided}
	chosen := rand.Perm(accounts)[:2+rand.IntN(3)]
	share := 1 + rand.IntN(100)
	for i, account := range chosen {
		p := &posting{transfer: t, account: account, amount: share}
		if i == 0 {
			p.amount = -share * (len(chosen) - 1)
		}
		p.value = fmt.Sprintf("%s.%d:%d%+d", teller, len(l.transfers), account, p.amount)
		l.postings[p.value] = p
		t.postings = append(t.postings, p)
	}
	l.transfers = append(l.transfers, t)
	return t
}

func (l *ledger) note(t *transfer, state transferState, course string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t.state = state
	t.course = course
	if state == committed && t.begin.After(l.lastCommit) {
		l.lastCommit = t.begin
	}
}

func (l *ledger) committedSince(since time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lastCommit.Before(since) {
		return fmt.Errorf("the last committed transfer began at %s", clock(l.lastCommit))
	}
	return nil
}

// observer takes the values that a reader gets.
type observer func(value string)

func (l *ledger) addAuditor(name string, promised promise) observer {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := &auditor{name: name, promise: promised}
	l.auditors = append(l.auditors, a)
	return func(value string) {
		l.mu.Lock()
		defer l.mu.Unlock()
		p := l.postings[value]
		if p == nil {
			l.found.add(phantom, "%s has got %q", name, value)
			return
		}
		if p.transfer.state == undecided && promised != uncommitted {
			l.found.add(undecidedRead, "%s has got %s at %s", name, p, clock(time.Now()))
		}
		a.read = append(a.read, p)
	}
}

// check returns the anomalies. All transfers must have ended.
func (l *ledger) check() findings {
	l.mu.Lock()
	defer l.mu.Unlock()
	found := maps.Clone(l.found)
	successors := map[*posting]*posting{}
	for _, a := range l.auditors {
		if a.checkPostings(found, l.transfers) && a.promise == exactlyOnce {
			a.checkOrder(found, successors)
		}
	}
	return found
}

// checkPostings reports whether the reader's balances are those of the committed transfers.
func (a *auditor) checkPostings(found findings, transfers []*transfer) bool {
	var got, want [accounts]int
	seen := map[*posting]bool{}
	for _, p := range a.read {
		isAborted := p.transfer.state == aborted
		switch {
		case seen[p] && a.promise == atLeastOnce, isAborted && a.promise == uncommitted:
			continue
		case seen[p]:
			found.add(duplicate, "%s has got %s twice", a.name, p)
		case isAborted:
			found.add(abortedRead, "%s has got %s", a.name, p)
		}
		seen[p] = true
		got[p.account] += p.amount
	}
	for _, t := range transfers {
		if t.state != committed {
			continue
		}
		for _, p := range t.postings {
			want[p.account] += p.amount
			if !seen[p] {
				found.add(missedPosting, "%s lacks %s", a.name, p)
			}
		}
	}
	if got != want {
		found.add(wrongBalance, "%s has the balances %v instead of %v", a.name, got, want)
	}
	return got == want
}

// checkOrder compares the order in each book with that of earlier readers, and adds it to successors.
func (a *auditor) checkOrder(found findings, successors map[*posting]*posting) {
	last := map[book]*posting{}
	for _, p := range a.read {
		before := last[p.book()]
		last[p.book()] = p
		if before == nil {
			continue
		}
		if other := successors[before]; other != nil && other != p || successors[p] == before {
			found.add(nonmonotonicPoll, "unlike another reader, %s has got %s after %s", a.name, p, before)
			return
		}
		successors[before] = p
	}
}

// report logs the counts, and fails the test if the run was too poor to show anything.
func (l *ledger) report(t *testing.T, length time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	counts := map[string]int{}
	for _, one := range l.transfers {
		counts[fmt.Sprint(one.teller, ": ", one.state, " ", one.course)]++
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%6d  transfers of %s", counts[name], name)
	}
	for name, least := range leastTransfers(length) {
		if counts[name] < least {
			t.Errorf("only %d transfers of %s; want %d", counts[name], name, least)
		}
	}
	for _, a := range l.auditors {
		dirty := 0
		for _, p := range a.read {
			if p.transfer.state == aborted {
				dirty++
			}
		}
		t.Logf("%6d  postings, %d of them aborted, read by %s", len(a.read), dirty, a.name)
		if a.promise == uncommitted && dirty == 0 {
			t.Errorf("the control %s has got no aborted posting", a.name)
		}
	}
}

func TestLedgerFindsExactlyTheAnomalies(t *testing.T) {
	for _, row := range []struct {
		name    string
		promise promise
		state   transferState
		read    []int // indexes of postings
		want    []anomaly
	}{
		{"complete", exactlyOnce, committed, []int{0, 1}, nil},
		{"torn", atLeastOnce, committed, []int{0}, []anomaly{missedPosting, wrongBalance}},
		{"twice", exactlyOnce, committed, []int{0, 1, 1}, []anomaly{duplicate, wrongBalance}},
		{"twice in a group", atLeastOnce, committed, []int{0, 1, 1}, nil},
		{"swapped", exactlyOnce, committed, []int{1, 0}, []anomaly{nonmonotonicPoll}},
		{"aborted", atLeastOnce, aborted, []int{0}, []anomaly{abortedRead, wrongBalance}},
		{"undecided", exactlyOnce, undecided, []int{0}, []anomaly{undecidedRead, wrongBalance}},
		{"control", uncommitted, aborted, []int{0}, nil},
	} {
		l := newLedger()
		one := l.draft("teller")
		one.postings = one.postings[:2]
		l.note(one, row.state, "")
		correct := l.addAuditor("correct", exactlyOnce)
		for i, p := range one.postings {
			p.account = i * len(books)
			if row.state == committed {
				correct(p.value)
			}
		}
		observe := l.addAuditor("reader", row.promise)
		for _, i := range row.read {
			observe(one.postings[i].value)
		}
		if found := l.check(); !slices.Equal(slices.Sorted(maps.Keys(found)), row.want) {
			t.Errorf("%s: got %v, want %v", row.name, found, row.want)
		}
	}
}
