package bench

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"
)

var (
	roundTime  = flag.Duration("round", 2*time.Second, "about how long each system runs in a round; also scales BenchmarkCloudDisk")
	roundCount = flag.Int("rounds", 3, "rounds of each load of BenchmarkWide, and of each row of BenchmarkPeers after one to warm up")
	rowList    = flag.String("rows", "", "rows of BenchmarkPeers or BenchmarkHeadline, such as 2,13,18a; empty: all")
	withPeers  = flag.Bool("peers", true, "whether BenchmarkPeers runs Kafka and JetStream")
	withBare   = flag.Bool("bare", true, "whether BenchmarkPeers runs the bare server")
	pagePath   = flag.String("page", "", "page into which BenchmarkWide writes its results, or BenchmarkPeers and BenchmarkHeadline those of a full run")
)

// comparison is a run of BenchmarkPeers or BenchmarkHeadline.
type comparison struct {
	drivers drivers
	saved   savedRun
}

// newComparison resumes the run in the file of -results, if that has the same rounds and flags.
func newComparison(b *testing.B, rounds, flags string, chosen []row) comparison {
	saved, err := savedRun{describeRun(rounds), flags, map[string]measurement{}}.resume(*savedPath, chosen)
	must(b, err)
	must(b, saved.save(*savedPath)) // a wrong path fails before the first row
	b.Setenv("TMPDIR", b.TempDir()) // killed servers leave the directories of their sockets there
	return comparison{drivers: newDrivers(b), saved: saved}
}

// BenchmarkPeers is make bench-peers. README.md describes the method.
func BenchmarkPeers(b *testing.B) {
	describe()
	chosen := selectRows(*rowList)
	if len(chosen) == 0 || *roundCount < 1 || *roundTime <= 0 {
		b.Fatalf("-rows %q selects nothing, or there is no round", *rowList)
	}
	flags := fmt.Sprintf("-peers=%v -bare=%v -equal=%s -other=%s", *withPeers, *withBare, *equalList, *otherBuild)
	c := newComparison(b, fmt.Sprintf("%d of %v", *roundCount, *roundTime), flags, chosen)
	for _, servers := range []int{1, copies} {
		for _, peer := range []string{"Kafka", idempotent, "JetStream"} {
			group := slices.DeleteFunc(c.saved.missing(chosen), func(r row) bool { return r.servers != servers || r.peer() != peer })
			if len(group) > 0 {
				b.Run(fmt.Sprint(servers, peer), func(b *testing.B) { c.runGroup(b, group) })
			}
		}
	}
	var results []result
	description := c.saved.Description
	for _, r := range chosen {
		if found, ok := c.saved.Rows[r.id]; ok {
			results = append(results, r.result(found))
		} else {
			b.Errorf("row %s has no result", r.id)
			description += fmt.Sprintf("**Row %s failed.**\n", r.id)
		}
	}
	printResults(results)
	isFullRun := *rowList == "" && *withPeers && *withBare
	if *pagePath != "" && isFullRun && len(results) > 0 {
		must(b, writePage(*pagePath, description, results))
	}
}

func printResults(results []result) {
	if *withPeers {
		fmt.Print(summary(results), tables(results))
	} else {
		fmt.Print(bareTable(results))
	}
	fmt.Print(otherBuildTables(results), "\n", goals(results))
}

// runGroup measures rows that have the same peer and number of servers. Each row gets new servers, except that Kafka
// keeps running: a restart would discard the code that the JVM has compiled.
func (c comparison) runGroup(b *testing.B, group []row) {
	var kafka *kafkaServers
	if *withPeers && group[0].peer() == "Kafka" {
		kafka = startKafka(b, group[0].servers)
		if !group[0].hasWorkers() {
			kafka.warmUp(b, c.drivers.get(b, java), time.Duration(*roundCount)**roundTime)
		}
	}
	for _, r := range group {
		b.Run(r.id, func(b *testing.B) { c.runRow(b, r, kafka) })
	}
}

func (c comparison) runRow(b *testing.B, r row, kafka *kafkaServers) {
	var all []contender
	hasPeer := *withPeers && r.peer() != idempotent
	hasColumns := hasPeer && r.isIn(*equalList)
	for _, build := range builds() {
		ours := build.start(b, r.servers)
		all = append(all, r.contender(b, system{build.name, ours, ours.streams()}, c.drivers, *roundTime))
		if r.peer() == idempotent && build == thisBuild {
			all = append(all, r.withoutTransactions().contender(b, system{name: idempotent, log: ours}, c.drivers, *roundTime))
		}
		if hasColumns && build == thisBuild {
			unsynced := ours.withoutSyncs()
			all = append(all, r.contender(b, system{unsyncedName, unsynced, unsynced.streams()}, c.drivers, *roundTime))
		}
	}
	if hasPeer {
		all = append(all, r.contender(b, r.defaultPeer(b, kafka), c.drivers, *roundTime))
	}
	if hasColumns {
		all = append(all, r.contender(b, r.syncingPeer(b, site{kafka: kafka}), c.drivers, *roundTime))
	}
	if *withBare && r.hasBare {
		all = append(all, r.onDriver.bareContenders(b, c.drivers.get(b, java), *roundTime)...)
	}
	for b.Loop() {
		measured := r.compare(b, all, *roundCount, *roundTime)
		measured.PeerCold = kafka != nil && kafka.cold
		c.saved.Rows[r.id] = measured
		must(b, c.saved.save(*savedPath))
	}
}

// defaultPeer returns Kafka if it runs, and otherwise starts JetStream.
func (r row) defaultPeer(tb testing.TB, kafka *kafkaServers) system {
	if kafka != nil {
		return system{name: r.peer(), log: kafka}
	}
	return system{name: r.peer(), streams: startJetStream(tb, r.servers)}
}

// syncingPeer works like defaultPeer, but the peer waits for fsync.
func (r row) syncingPeer(tb testing.TB, at site) system {
	if at.kafka != nil {
		return system{name: syncedPeerName, log: at.kafka.withSyncs()}
	}
	return system{name: syncedPeerName, streams: startJetStreamOn(tb, at.newDirs(tb, r.servers), syncAlways)}
}

// TestEveryLoadIsMeasurable leaves out the JVM and clusters of nats-server, which take long to start.
func TestEveryLoadIsMeasurable(t *testing.T) {
	const length = 5 * time.Millisecond
	ours := startTrunkline(t, copies)
	nats := startJetStream(t, 1)
	clients := newDrivers(t)
	chosen := append(selectRows("2,3,4,5a,6c,9b,11,12b"), // the others differ only in numbers
		defaultRow("full", copies, goal{}, defaultLoad{library: librdkafka, partitions: 2, keyed: true}),
		defaultRow("steady", copies, goal{}, defaultLoad{library: librdkafka, partitions: 2, steady: true, backlog: true}))
	for _, r := range chosen {
		t.Run(r.id, func(t *testing.T) {
			all := []contender{r.contender(t, system{thisName, ours, ours.streams()}, clients, length)}
			if r.onStreams != nil {
				all = append(all, r.contender(t, system{name: r.peer(), streams: nats}, clients, length))
			}
			for _, c := range all {
				s := c.measure(t, 1, length)
				if s.rate <= 0 || s.mib < 1 || r.kind != byRate && len(s.latencies) != s.records {
					t.Errorf("%s: %v, %v MiB, %d latencies", c.name, s, s.mib, len(s.latencies))
				}
			}
			if bare := r.measureDisk(t, length); (bare > 0) != r.isIn("4,5,11a") {
				t.Errorf("the limit of the disk is %v", bare)
			}
		})
	}
}
