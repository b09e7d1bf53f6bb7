package placement

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

var seeds = flag.Int("seeds", 200, "number of random clusters for each property")

func brokersIn(racks ...string) (brokers []Broker) {
	for i, rack := range racks {
		brokers = append(brokers, Broker{ID: int32(i + 1), Rack: rack})
	}
	return brokers
}

func plain(n int) []Broker { return brokersIn(make([]string, n)...) }

func with(brokers []Broker, id int32, s State) []Broker {
	brokers = slices.Clone(brokers)
	brokers[id-1].State = s
	return brokers
}

func full(brokers []Broker, id int32) []Broker {
	brokers[id-1].Full = true
	return brokers
}

func ids(all ...int32) []int32 { return all }

func newTopic(name string, partitions, wanted int) []Partition {
	return slices.Repeat([]Partition{{Topic: name, Wanted: wanted}}, partitions)
}

func TestPlan(t *testing.T) {
	for _, c := range []struct {
		name       string
		brokers    []Broker
		partitions []Partition
		goal       Goal
		want       string
	}{
		{"lowest ids first", plain(3), newTopic("t", 3, 3), Repair, "[{0 [1 2 3]} {1 [2 1 3]} {2 [3 1 2]}] []"},
		{"no brokers", nil, newTopic("t", 1, 1), Balance, "[] [{0 too few brokers}]"},
		{"new partition avoids a broker that is away", with(plain(3), 1, Away), newTopic("t", 1, 2), Repair, "[{0 [2 3]}] []"},
		{"new partition needs a broker that is away", with(plain(3), 1, Away), newTopic("t", 1, 3), Repair, "[{0 [2 3 1]}] []"},
		{"new partition never gets a leaving broker", with(plain(3), 1, Leaving), newTopic("t", 1, 3), Repair, "[{0 [2 3]}] [{0 too few brokers}]"},
		{"old partition waits for a broker that is away", with(plain(2), 2, Away),
			[]Partition{{Replicas: ids(1), Wanted: 2}}, Balance, "[] [{0 too few brokers}]"},
		{"full disk is avoided", full(plain(3), 1), newTopic("t", 2, 2), Balance, "[{0 [2 3]} {1 [3 2]}] []"},
		{"full disk is the last choice", full(plain(2), 1), newTopic("t", 2, 2), Repair, "[{0 [1 2]} {1 [2 1]}] []"},
		{"new topic is spread beside an empty broker", plain(2),
			append(slices.Repeat([]Partition{{Topic: "old", Replicas: ids(1), Fixed: true}}, 3), newTopic("t", 2, 1)...), Repair, "[{3 [2]} {4 [1]}] []"},
		{"unlisted broker is replaced", plain(2), []Partition{{Replicas: ids(1, 9), Wanted: 2}}, Repair, "[{0 [1 2]}] []"},
		{"fixed partition stays", plain(2), []Partition{{Replicas: ids(9), Wanted: 2, Fixed: true}}, Balance, "[] []"},
		{"leaving replica stays without another broker", with(plain(2), 1, Leaving),
			[]Partition{{Replicas: ids(1, 2), Wanted: 2}}, Balance, "[] [{0 too few brokers}]"},
		{"last broker of a rack leaves", with(brokersIn("a", "a", "b"), 3, Leaving),
			[]Partition{{Replicas: ids(1, 3), Wanted: 2}}, Repair, "[{0 [1 2]}] [{0 too few racks}]"},
		{"fewer replicas need fewer racks", with(plain(3), 3, Leaving), []Partition{{Replicas: ids(1, 2, 3), Wanted: 2}}, Repair, "[{0 [1 2]}] []"},
		{"lagging replica is dropped", plain(3), []Partition{
			{Replicas: ids(1, 2, 3), Wanted: 2, Lagging: ids(1)}, {Replicas: ids(2, 3)},
		}, Repair, "[{0 [3 2]}] []"},
		{"leader is not dropped", plain(3), []Partition{{Replicas: ids(2, 1, 3), Wanted: 1}}, Repair, "[{0 [2]}] []"},
		{"repair leaves racks alone", brokersIn("a", "a", "b"), []Partition{{Replicas: ids(1, 2)}}, Repair, "[] []"},
		{"balance spreads racks", brokersIn("a", "a", "b"), []Partition{{Replicas: ids(1, 2)}}, Balance, "[{0 [1 3]}] []"},
		{"smaller partition moves", plain(2), []Partition{
			{Replicas: ids(1), Bytes: 9}, {Replicas: ids(1), Bytes: 1}, {Replicas: ids(1), Bytes: 5},
		}, Balance, "[{1 [2]}] []"},
		{"order changes instead of a copy", plain(2), []Partition{{Replicas: ids(1, 2)}, {Replicas: ids(1, 2)}}, Balance, "[{0 [2 1]}] []"},
		{"sticky leader stays", plain(2), []Partition{
			{Topic: "s", Replicas: ids(1, 2), Sticky: true}, {Replicas: ids(1, 2), Bytes: 9},
		}, Balance, "[{1 [2 1]}] []"},
		{"sticky leaders of one topic are spread", plain(2), slices.Repeat([]Partition{{Replicas: ids(1, 2), Sticky: true}}, 2), Balance, "[{0 [2 1]}] []"},
	} {
		t.Run(c.name, func(t *testing.T) {
			moves, stuck := Plan(c.brokers, c.partitions, c.goal)
			if got := fmt.Sprint(moves, stuck); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestPlanSpreadsSecondReplicas(t *testing.T) {
	for n := 3; n <= 5; n++ {
		for wanted := 2; wanted <= 3; wanted++ {
			together := carryOut(t, plain(n), newTopic("t", 60, wanted), Repair).after
			var oneByOne []Partition
			for i := range 60 {
				oneByOne = carryOut(t, plain(n), append(oneByOne, newTopic(fmt.Sprint(i), 1, wanted)...), Repair).after
			}
			fair := 60 / n / (n - 1)
			// For a single partition, even replicas leave little choice.
			for most, partitions := range map[int][]Partition{fair + 1: together, 2 * fair: oneByOne} {
				pairs := map[[2]int32]int{}
				for _, p := range partitions {
					pairs[[2]int32(p.Replicas)]++
				}
				if slices.Max(slices.Collect(maps.Values(pairs))) > most {
					t.Errorf("%d brokers, %d replicas: leaders and second replicas %v", n, wanted, pairs)
				}
			}
		}
	}
}

// outcome is the result of a plan.
type outcome struct {
	after           []Partition
	stuck           []Stuck
	copies, leaders int // that it makes and changes
}

// carryOut plans, and checks what holds for every plan.
func carryOut(t testing.TB, brokers []Broker, before []Partition, g Goal) (o outcome) {
	t.Helper()
	moves, stuck := Plan(brokers, before, g)
	backwards := slices.Clone(brokers)
	slices.Reverse(backwards)
	if again, _ := Plan(backwards, before, g); !reflect.DeepEqual(again, moves) {
		t.Fatalf("two plans differ: %v and %v", moves, again)
	}
	o.after, o.stuck = slices.Clone(before), stuck
	for _, m := range moves {
		p := before[m.Partition]
		if p.Fixed || slices.Equal(p.Replicas, m.To) || len(slices.Compact(slices.Sorted(slices.Values(m.To)))) != len(m.To) {
			t.Fatalf("%+v moves to %v", p, m.To)
		}
		for _, id := range m.To {
			if slices.Contains(p.Replicas, id) {
				continue
			}
			if s := brokers[id-1].State; s == Leaving || s == Away && len(p.Replicas) > 0 {
				t.Fatalf("%+v moves to %v with brokers %v", p, m.To, brokers)
			}
			o.copies++
		}
		if len(p.Replicas) > 0 && p.Replicas[0] != m.To[0] {
			o.leaders++
		}
		o.after[m.Partition].Replicas, o.after[m.Partition].Lagging = m.To, nil
	}
	for i, p := range o.after {
		done := len(p.Replicas) == p.wanted() && !slices.ContainsFunc(p.Replicas, func(id int32) bool { return brokers[id-1].State == Leaving })
		if !p.Fixed && done == slices.ContainsFunc(stuck, func(s Stuck) bool { return s.Partition == i && errors.Is(s.Reason, ErrTooFewBrokers) }) {
			t.Fatalf("partition %d is %+v with brokers %v, and stuck are %v", i, p, brokers, stuck)
		}
	}
	if again, _ := Plan(brokers, o.after, g); len(again) > 0 {
		t.Fatalf("the result %v needs the moves %v", o.after, again)
	}
	return o
}

// tally counts the replicas and leaders of each broker, for each topic and for all of them, which is "".
func tally(partitions []Partition) map[string]*[2]map[int32]int {
	counts := map[string]*[2]map[int32]int{"": {{}, {}}}
	for _, p := range partitions {
		if counts[p.Topic] == nil {
			counts[p.Topic] = &[2]map[int32]int{{}, {}}
		}
		for _, of := range []string{"", p.Topic} {
			counts[of][leaders][p.Replicas[0]]++
			for _, id := range p.Replicas {
				counts[of][replicas][id]++
			}
		}
	}
	return counts
}

func spread(brokers []Broker, count map[int32]int) int {
	var all []int
	for _, b := range brokers {
		if b.State == Active {
			all = append(all, count[b.ID])
		}
	}
	return slices.Max(all) - slices.Min(all)
}

func checkEven(t testing.TB, brokers []Broker, partitions []Partition) {
	t.Helper()
	for name, count := range tally(partitions) {
		if spread(brokers, count[replicas]) > 1 || spread(brokers, count[leaders]) > 1 {
			t.Fatalf("topic %q has the replicas and leaders %v in %.2000s", name, *count, fmt.Sprint(partitions))
		}
	}
}

// eachSeed runs a test with random topics: small and large ones, or many of one partition.
func eachSeed(t *testing.T, test func(t *testing.T, r *rand.Rand, partitions []Partition)) {
	for seed := range uint64(*seeds) {
		r := rand.New(rand.NewPCG(seed, 0))
		var partitions []Partition
		sizeMax := []int{1, 4, 24}[r.IntN(3)]
		for i := range 1 + r.IntN(8+24/sizeMax) {
			partitions = append(partitions, newTopic(fmt.Sprint("t", i), 1+r.IntN(sizeMax), 1+r.IntN(3))...)
		}
		for i := range partitions {
			partitions[i].Bytes, partitions[i].Sticky = r.Int64N(100), partitions[i].Topic == "t1"
		}
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { test(t, r, partitions) })
	}
}

// scatter puts the replicas on random brokers of the first n.
func scatter(r *rand.Rand, partitions []Partition, n int) []Partition {
	for i := range partitions {
		partitions[i].Replicas = nil
		for _, b := range r.Perm(n)[:partitions[i].Wanted] {
			partitions[i].Replicas = append(partitions[i].Replicas, int32(b+1))
		}
	}
	return partitions
}

func TestBalanceEvensOutAnyPlacement(t *testing.T) {
	eachSeed(t, func(t *testing.T, r *rand.Rand, partitions []Partition) {
		brokers := plain(3 + r.IntN(6))
		checkEven(t, brokers, carryOut(t, brokers, scatter(r, partitions, 3+r.IntN(len(brokers)-2)), Balance).after)
	})
}

func TestBalanceCopiesLittleWhenClusterGrowsAndShrinks(t *testing.T) {
	var joining, leaving struct{ copies, needed int }
	eachSeed(t, func(t *testing.T, r *rand.Rand, partitions []Partition) {
		three := carryOut(t, plain(3), partitions, Balance)
		checkEven(t, plain(3), three.after)
		five := carryOut(t, plain(5), three.after, Balance)
		checkEven(t, plain(5), five.after)
		count := tally(five.after)[""][replicas]
		id := 1 + r.Int32N(5)
		drained := with(plain(5), id, Leaving)
		if repaired := carryOut(t, drained, five.after, Repair); repaired.copies != count[id] || repaired.leaders != tally(five.after)[""][leaders][id] {
			t.Errorf("a drain of %d replicas copies %d and changes %d leaders", count[id], repaired.copies, repaired.leaders)
		}
		four := carryOut(t, drained, five.after, Balance)
		checkEven(t, drained, four.after)
		joining.copies, joining.needed = joining.copies+five.copies, joining.needed+count[4]+count[5]
		leaving.copies, leaving.needed = leaving.copies+four.copies, leaving.needed+count[id]
	})
	// A broker cannot take over a partition that it has already, so evenness can need copies between brokers that stay.
	if joining.copies > joining.needed*501/500 || leaving.copies > leaving.needed*11/10 {
		t.Errorf("brokers join: %+v; one leaves: %+v", joining, leaving)
	}
}

func randomRacks(r *rand.Rand) []Broker {
	brokers := plain(3 + r.IntN(6))
	for i := range brokers {
		brokers[i].Rack = []string{"a", "a", "a", "b", "b", "c", ""}[r.IntN(7)]
	}
	return brokers
}

func racks(brokers []Broker, of []int32) int {
	seen := map[string]bool{}
	for _, id := range of {
		if rack := brokers[id-1].Rack; rack != "" {
			seen[rack] = true
		} else {
			seen[fmt.Sprint(id)] = true
		}
	}
	return len(seen)
}

func TestBalanceUsesAllRacksAndIsAsEvenAsTheyPermit(t *testing.T) {
	eachSeed(t, func(t *testing.T, r *rand.Rand, partitions []Partition) {
		brokers := randomRacks(r)
		var all []int32
		for _, b := range brokers {
			all = append(all, b.ID)
		}
		after := carryOut(t, brokers, scatter(r, partitions, len(brokers)), Balance).after
		passes := map[[2]int32]bool{} // a replica can go from one broker to the other
		for _, p := range after {
			if racks(brokers, p.Replicas) != min(p.Wanted, racks(brokers, all)) {
				t.Fatalf("%+v with brokers %v", p, brokers)
			}
			for i, from := range p.Replicas {
				for _, to := range all {
					moved := slices.Replace(slices.Clone(p.Replicas), i, i+1, to)
					if !slices.Contains(p.Replicas, to) && racks(brokers, moved) == racks(brokers, p.Replicas) {
						passes[[2]int32{from, to}] = true
					}
				}
			}
		}
		count := tally(after)[""][replicas]
		for _, via := range all {
			for _, from := range all {
				for _, to := range all {
					if passes[[2]int32{from, via}] && passes[[2]int32{via, to}] {
						passes[[2]int32{from, to}] = true
					}
				}
			}
		}
		for pair := range passes {
			if count[pair[0]]-count[pair[1]] > 1 {
				t.Fatalf("replicas %v can go from %d to %d with brokers %v", count, pair[0], pair[1], brokers)
			}
		}
	})
}

func TestRestartOfBrokerMovesNothing(t *testing.T) {
	eachSeed(t, func(t *testing.T, r *rand.Rand, partitions []Partition) {
		brokers := randomRacks(r)
		balanced := carryOut(t, brokers, scatter(r, partitions, 3), Balance).after
		for _, b := range brokers {
			if moves, stuck := Plan(with(brokers, b.ID, Away), balanced, Balance); len(moves)+len(stuck) > 0 {
				t.Fatalf("without broker %d of %v: %v, %v for %v", b.ID, brokers, moves, stuck, balanced)
			}
		}
	})
}

func TestPlanIsValidForAnyCluster(t *testing.T) {
	eachSeed(t, func(t *testing.T, r *rand.Rand, partitions []Partition) {
		brokers := randomRacks(r)
		for i := range brokers {
			brokers[i].State, brokers[i].Full = State(max(0, r.IntN(7)-4)), r.IntN(6) == 0
		}
		for i, p := range scatter(r, partitions, len(brokers)) {
			switch p.Fixed = r.IntN(5) == 0; r.IntN(6) {
			case 0:
				p.Replicas = nil
			case 1:
				p.Wanted, p.Lagging = 1+r.IntN(4), p.Replicas[:r.IntN(len(p.Replicas))]
			}
			partitions[i] = p
		}
		carryOut(t, brokers, partitions, Repair)
		carryOut(t, brokers, partitions, Balance)
	})
}

// BenchmarkPlan simulates 100 brokers with 100,000 partitions of three replicas. In the worst case, "mixed", some topics
// have fewer replicas and one of three racks is half as large, so that the topics must be uneven to even out the total.
func BenchmarkPlan(b *testing.B) {
	const mixed = -1
	for _, shape := range []struct{ size, racks int }{{1, 0}, {10, 0}, {100, 0}, {100, 3}, {100, 7}, {100_000, 0}, {100, mixed}} {
		brokers, wanted, name := plain(100), []int{3}, fmt.Sprintf("topics of %d/%d racks", shape.size, shape.racks)
		if shape.racks == mixed {
			wanted, name = []int{1, 2, 3, 3}, fmt.Sprintf("topics of %d/mixed", shape.size)
		}
		for i := range brokers {
			if shape.racks > 0 {
				brokers[i].Rack = fmt.Sprint(i % shape.racks)
			} else if shape.racks == mixed {
				brokers[i].Rack = fmt.Sprint(i % 5 % 3)
			}
		}
		var fresh []Partition
		for i := range 100_000 / shape.size {
			fresh = append(fresh, newTopic(fmt.Sprint("t", i), shape.size, wanted[i%len(wanted)])...)
		}
		placed := func(brokers []Broker) []Partition {
			after := slices.Clone(fresh)
			moves, _ := Plan(brokers, fresh, Balance)
			for _, m := range moves {
				after[m.Partition].Replicas = m.To
			}
			return after
		}
		run := func(change string, before, now []Broker) {
			b.Run(name+"/"+change, func(b *testing.B) {
				partitions := fresh
				if before != nil {
					partitions = placed(before)
				}
				var moves []Move
				for b.Loop() {
					moves, _ = Plan(now, partitions, Balance)
				}
				b.ReportMetric(float64(len(moves)), "moves")
			})
		}
		run("create", nil, brokers)
		run("balanced", brokers, brokers)
		run("ten join", brokers[:90], brokers)
		run("one leaves", brokers, with(brokers, 1, Leaving))
	}
}

func BenchmarkPlanOneTopicAmongFixed(b *testing.B) {
	var partitions []Partition
	for i := range int32(5000) {
		partitions = append(partitions, Partition{Topic: fmt.Sprint(i / 10), Replicas: ids(1+i%5, 1+(i+1)%5, 1+(i+2)%5), Fixed: true})
	}
	partitions = append(partitions, newTopic("new", 12, 3)...)
	b.ReportAllocs()
	for b.Loop() {
		Plan(plain(5), partitions, Repair)
	}
}

func TestPlanGivesBarredBrokersNoReplica(t *testing.T) {
	brokers := brokersIn("a", "a", "a", "b")
	parts := slices.Repeat([]Partition{{Topic: "t", Wanted: 2, Barred: ids(4)}}, 9)
	parts[0].Replicas = ids(4, 1) // it keeps what it has
	for _, step := range []struct {
		brokers []Broker
		goal    Goal
		stuck   bool
	}{
		{brokers, Repair, false}, {brokers, Balance, false}, {with(brokers, 1, Leaving), Repair, false},
		{with(with(brokers, 1, Leaving), 2, Leaving), Balance, true},
	} {
		moves, stuck := Plan(step.brokers, parts, step.goal)
		for _, m := range moves {
			if parts[m.Partition].Replicas = m.To; slices.Contains(m.To, 4) != (m.Partition == 0) {
				t.Errorf("%v: partition %d goes to %v", step, m.Partition, m.To)
			}
		}
		if len(stuck) > 0 != step.stuck {
			t.Errorf("%v: stuck are %v", step, stuck)
		}
	}
}
