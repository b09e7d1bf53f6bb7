package link

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

// Term is a leader epoch of a replicated partition. The zero value stands for a partition with one replica.
type Term struct {
	TopicID string
	Epoch   int32
}

// Leadership is the newest known leader of a partition.
type Leadership struct {
	Leader Broker // the zero value stands for a broker that is not running
	Term   Term
}

// IsReplicated reports whether another broker can take over the partition.
func (l *Leadership) IsReplicated() bool { return l.Term != Term{} }

// Update applies a broker's report, unless that is outdated. A broker that is cut off from the cluster reports old
// epochs, or no address for a leader that is running.
func (l *Leadership) Update(to Leadership) (applied bool) {
	if l.IsReplicated() && l.Term.TopicID == to.Term.TopicID {
		if to.Term.Epoch < l.Term.Epoch || to.Term == l.Term && to.Leader == (Broker{}) {
			return *l == to
		}
	}
	*l = to
	return true
}

// LeadershipAt returns the entries of two lists at an index. Missing entries are zero.
func LeadershipAt(leaders []Broker, terms []Term, i int) (l Leadership) {
	if i < len(leaders) {
		l.Leader = leaders[i]
	}
	if i < len(terms) {
		l.Term = terms[i]
	}
	return l
}

const (
	// watchInterval is the time between two checks for overdue requests.
	watchInterval = 500 * time.Millisecond
	// quickWatchInterval applies after a survey, because an election may be about to end.
	quickWatchInterval = 200 * time.Millisecond
	// After quickSurveysMax surveys in a row, an election is not likely any more, and slowWatchInterval applies.
	quickSurveysMax, slowWatchInterval = 75, 2 * time.Second
	// A survey needs two answers, because one broker may be cut off. It asks three brokers, because one may be silent.
	surveyAnswers, surveyBrokers = 2, 3
	// surveyGrace is how long a survey waits for the second answer after the first one.
	surveyGrace = time.Second
)

// Watch calls check periodically until stop is closed. check reports whether it has made a survey.
func Watch(stop <-chan struct{}, check func(context.Context) bool) {
	ctx, cancel := Until(context.Background(), stop)
	defer cancel()
	for surveys := 0; ; {
		pause := watchInterval
		if surveys >= quickSurveysMax {
			pause = slowWatchInterval
		} else if surveys > 0 {
			pause = quickWatchInterval
		}
		if backoff.Sleep(ctx, pause) != nil {
			return
		}
		if surveys++; !check(ctx) {
			surveys = 0
		}
	}
}

// Survey sends a request without side effects to several brokers at once, each on a new connection. It returns the data
// of the first answers, which may be none.
func (o *Options) Survey(ctx context.Context, request string) (answers [][]byte) {
	now := o.Known.newest.Load()
	if now == nil || now.cluster == "" || o.Once {
		return nil
	}
	o.NoteOverdue()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	chosen := sample(now.addresses)
	if o.isOutside() {
		chosen = append(chosen, sample(o.Servers)...)
	}
	results := make(chan Answer, len(chosen))
	for _, address := range chosen {
		wg.Go(func() {
			data, err := o.askBroker(ctx, Broker{Cluster: now.cluster, ID: AnyBroker, Address: address}, request)
			results <- Answer{Data: data, Err: err}
		})
	}
	var grace <-chan time.Time
	for left := len(chosen); left > 0 && len(answers) < surveyAnswers; left-- {
		select {
		case a := <-results:
			if a.Err == nil {
				answers, grace = append(answers, a.Data), time.After(surveyGrace)
			}
		case <-grace:
			return answers
		}
	}
	return answers
}

// sample returns up to surveyBrokers random addresses.
func sample(addresses []string) (chosen []string) {
	for _, i := range rand.Perm(len(addresses))[:min(len(addresses), surveyBrokers)] {
		chosen = append(chosen, addresses[i])
	}
	return chosen
}
