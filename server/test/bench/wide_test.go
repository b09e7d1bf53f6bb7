package bench

import (
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"
)

var (
	loadPattern    = flag.String("loads", "", "regular expression for the whole names of the loads of BenchmarkWide; empty: all")
	loadScale      = flag.Float64("scale", 1, "factor for the sizes of BenchmarkWide, in steps of 0.1")
	rowLimit       = flag.Duration("row-limit", 2*time.Minute, "longest time for a row of BenchmarkWide, and for the work between two rows")
	warmUpLimit    = flag.Duration("warm-up", 2*time.Minute, "time after which BenchmarkWide begins no further warm-up of Kafka for a load")
	profilePattern = flag.String("profiles", "", "regular expression for the rows of BenchmarkWide whose CPU profiles are saved beside -page")
)

// wideLoad prepares data of the size n on its servers, and measures several rows on that data.
type wideLoad struct {
	name       string
	n          int    // a multiple of 10
	unit       string // the things that n counts
	peer       product
	durability durability
	setup      setup
	run        func(*trial)
}

// durability describes the fsync settings of both systems in a load.
type durability string

const (
	noSync      durability = "no fsync"   // Trunkline's streams have sync=never, and nats-server has its default
	withSync    durability = "with fsync" // Trunkline has its default, and nats-server has sync_interval: always
	defaultSync durability = "defaults"
	notStored   durability = "nothing stored"
)

// The rows that pay for a guarantee which the peer does not give are marked with these texts.
const (
	syncedProgress   = "The acknowledgement is written with fsync before it is confirmed."
	syncedRemoval    = "The removal is written with fsync before it is confirmed."
	syncedDefinition = "The consumer's creation is written with fsync."
	syncedGroup      = "The group's change is written with fsync."
	confirmedRead    = "The leader confirms that it still leads, so the read sees every acknowledged write."
	hashedPassword   = "Only a hash of the password is stored."
)

// wideLoads has Kafka's loads last, because Kafka keeps running from the first of them.
var wideLoads = slices.Concat(bucketLoads, streamLoads, liveLoads, ownLoads, kafkaLoads)

// selectLoads returns the loads whose whole names match a pattern, with their scaled sizes. An empty pattern selects all.
func selectLoads(pattern string, scale float64) (chosen []wideLoad, _ error) {
	names, err := regexp.Compile("^(" + pattern + ")$")
	if err != nil {
		return nil, err
	}
	tenths := max(1, int(math.Round(10*scale)))
	for _, l := range wideLoads {
		if pattern == "" || names.MatchString(l.name) {
			l.n = l.n / 10 * tenths
			chosen = append(chosen, l)
		}
	}
	if chosen == nil {
		return nil, fmt.Errorf("no load matches %q", pattern)
	}
	return chosen, nil
}

// BenchmarkWide is make bench-wide. README.md describes the method.
func BenchmarkWide(b *testing.B) {
	describe()
	chosen, err := selectLoads(*loadPattern, *loadScale)
	must(b, err)
	must(b, os.MkdirAll(filepath.Dir(*pagePath), 0o755))
	b.Setenv("TMPDIR", b.TempDir()) // killed servers leave the directories of their sockets there
	description := describeRun(fmt.Sprintf("%d of %v", *roundCount, *roundTime))
	var kafka *kafkaServers
	var all []loadCosts
	for _, l := range chosen {
		if l.peer == kafkaProduct && kafka == nil {
			kafka = startKafka(b, 1)
			kafka.warmUpLimit = *warmUpLimit
		}
		all = append(all, l.compare(b, kafka))
		if *pagePath != "" { // an interrupted run leaves the loads that it has finished
			must(b, os.WriteFile(*pagePath, []byte(description+wideTables(all)), 0o644))
		}
	}
	fmt.Print("\n", description, wideTables(all))
}

// compare runs the rounds of a load. In each round, both systems run it at the sizes N and 10 N.
func (l wideLoad) compare(b *testing.B, kafka *kafkaServers) loadCosts {
	costs := loadCosts{name: l.name, peer: string(l.peer), note: fmt.Sprintf("N = %d %s, %s.", l.n, l.unit, l.durability)}
	if l.peer == kafkaProduct {
		b.Run(l.name+"/warm-up", func(b *testing.B) { l.warmUp(b, kafka) })
		if kafka.cold {
			costs.note += " Kafka was cold."
		}
	}
	for range *roundCount {
		for _, kind := range []trialKind{oursSmall, peerSmall, peerLarge, oursLarge} {
			t := &trial{load: l, n: l.n, product: trunklineProduct, length: *roundTime, kafka: kafka, costs: new([]rowCost)}
			if kind == oursLarge || kind == peerLarge {
				t.n *= 10
			}
			if kind == peerSmall || kind == peerLarge {
				t.product = l.peer
			}
			if kind == oursLarge {
				t.profiles = *profilePattern
			}
			if t.product != noPeer {
				b.Run(fmt.Sprintf("%s/%s/%d", l.name, t.product, t.n), func(b *testing.B) { t.run(b) })
				costs.add(kind, *t.costs)
			}
		}
	}
	return costs
}

// warmUp repeats the load at the size N, until the JVM has compiled its code.
func (l wideLoad) warmUp(tb testing.TB, kafka *kafkaServers) {
	kafka.warmUpWith(tb, *roundTime, func() (unitsPerSecond float64) {
		t := &trial{load: l, n: l.n, product: kafkaProduct, length: *roundTime, kafka: kafka, costs: new([]rowCost)}
		begin := time.Now()
		t.run(tb)
		return float64(l.n) / time.Since(begin).Seconds()
	})
}

func TestSelectLoadsMatchesWholeNamesAndScalesInTenths(t *testing.T) {
	for _, c := range []struct {
		pattern string
		scale   float64
		want    []string
	}{
		{"kv", 1, []string{"kv 10000"}},
		{"kv|tcp", 0.37, []string{"kv 4000", "tcp 400"}},
		{"object-.*", 0, []string{"object-large 1", "object-small 100"}},
		{"k", 1, nil},
		{"(", 1, nil},
	} {
		chosen, err := selectLoads(c.pattern, c.scale)
		var got []string
		for _, l := range chosen {
			got = append(got, fmt.Sprint(l.name, " ", l.n))
		}
		if !slices.Equal(got, c.want) || (err != nil) != (c.want == nil) {
			t.Errorf("%q at %v: got %q, %v", c.pattern, c.scale, got, err)
		}
	}
}

// TestWideLoadsAreMeasurable runs a few small loads. It leaves out the JVM, which takes long to start.
func TestWideLoadsAreMeasurable(t *testing.T) {
	chosen, err := selectLoads("backlog|tls|kafka-topics", 0.1)
	must(t, err)
	for _, l := range chosen {
		for _, p := range []product{trunklineProduct, l.peer} {
			if p == kafkaProduct {
				continue
			}
			t.Run(fmt.Sprint(l.name, "/", p), func(t *testing.T) {
				var costs []rowCost
				(&trial{load: l, n: l.n, product: p, length: time.Millisecond, costs: &costs}).run(t)
				if len(costs) == 0 || slices.ContainsFunc(costs, func(c rowCost) bool { return c.elapsed <= 0 }) {
					t.Errorf("got %+v", costs)
				}
			})
		}
	}
}
