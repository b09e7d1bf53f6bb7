package cluster

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// voterFaults take the place of storeFaults if the brokers themselves store the metadata.
func voterFaults() []fault {
	return []fault{
		{"kill the leading voter", func(n *nemesis) { n.LeadingVoter().Kill(); n.hold(0, 1.7) }},
		{"pause the leading voter", func(n *nemesis) { n.pause(n.LeadingVoter(), 0.2, 3) }},
		{"isolate the leading voter", func(n *nemesis) { n.Isolate(n.LeadingVoter()); n.hold(0.5, 2.5) }},
		{"cut one way from the leading voter", func(n *nemesis) {
			b := n.LeadingVoter()
			n.CutOneWay(b.ID, n.Others(b)[n.random.IntN(2)].ID)
			n.hold(0.5, 2.5)
		}},
		{"freeze the leading voter's disk", func(n *nemesis) { n.freezeDisk(n.LeadingVoter()) }},
		{"replace the leading voter's disk", func(n *nemesis) { n.WaitReplicated(); n.LeadingVoter().Wipe(); n.hold(0, 1.5) }},
		{"kill only the leading voter's member", func(n *nemesis) { n.LeadingVoter().Server.KillPlugin("voter", "quorum", syscall.SIGKILL) }},
		{"hang only a voter's member", func(n *nemesis) { n.either.Server.KillPlugin("voter", "quorum", syscall.SIGSTOP) }},
		{"lose the files of two voters, and recover", (*nemesis).loseMajority},
		{"recover during a network partition, without one broker", (*nemesis).recoverWithoutOne},
		{"recover during a network partition, without two brokers", (*nemesis).recoverWithoutTwo},
	}
}

func (n *nemesis) loseMajority() {
	testcluster.Kill(n.Brokers...)
	for _, b := range n.Others(n.either) {
		testcluster.Restore(n.t, filepath.Join(b.Data, "meta", "quorum"), "")
	}
	n.restartWithRecovery()
}

// recoverWithoutOne gives up an isolated broker, after another voter has lost its files.
func (n *nemesis) recoverWithoutOne() {
	n.WaitReplicated()
	remaining := n.Others(n.either)
	n.Isolate(n.either)
	n.hold(0.2, 2)
	testcluster.Kill(remaining...)
	testcluster.Restore(n.t, filepath.Join(remaining[0].Data, "meta", "quorum"), "")
	n.recoverWithout(remaining, n.either)
}

// recoverWithoutTwo gives up a majority. These brokers are also cut from each other, because otherwise they would
// acknowledge records that the recovery loses by design, and the checkers permit no loss.
func (n *nemesis) recoverWithoutTwo() {
	n.WaitReplicated()
	for _, b := range n.Brokers {
		n.Isolate(b)
	}
	n.hold(0.2, 2)
	n.either.Kill()
	n.recoverWithout([]*testcluster.Broker{n.either}, n.Others(n.either)...)
}

// recoverWithout recovers the metadata while the lost brokers run behind a cut, and serve their clients. They must stop
// by themselves when they reach the remaining brokers again, and are then replaced.
func (n *nemesis) recoverWithout(remaining []*testcluster.Broker, lost ...*testcluster.Broker) {
	var ids []string
	for _, b := range lost {
		ids = append(ids, fmt.Sprint(b.ID))
		n.Refuse(b.ID) // the recovery's probe names no broker, so it passes the cut
	}
	n.SetFlags("--recover-metadata", "--lost-brokers", strings.Join(ids, ","))
	n.StartTogether(remaining...)
	n.SetFlags()
	if len(lost) > len(remaining) {
		console := harness.NewConsole(n.t, remaining[0].Address)
		testcluster.Await(n.t, "all partitions are elected", func() error {
			if out, code := console.Run(n.t, "trunkline cluster elect --unclean --all"); code != "0" {
				return fmt.Errorf("exit code %s: %s", code, out)
			}
			return nil
		})
	}
	n.hold(0, 1)
	n.DropCut()
	for _, b := range lost {
		for _, other := range remaining {
			n.Rejoin(b.ID, other.ID)
		}
	}
	for _, b := range lost {
		if code := b.Wait(); code != 1 || b.TryStart() == nil {
			n.t.Fatalf("broker %d was given up, but has exited with %d, or has started again", b.ID, code)
		}
		b.Wipe()
	}
	n.Heal()
	n.StartAll()
	n.command("CONFIRM")
	n.WaitVoters(1, 2, 3)
	n.awaitProgress()
	n.restartInTurn() // a second recovery needs a start without the flags
}
