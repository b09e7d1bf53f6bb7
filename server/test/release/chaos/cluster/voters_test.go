package cluster

import (
	"path/filepath"
	"syscall"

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
	}
}

func (n *nemesis) loseMajority() {
	testcluster.Kill(n.Brokers...)
	for _, b := range n.Others(n.either) {
		testcluster.Restore(n.t, filepath.Join(b.Data, "meta", "quorum"), "")
	}
	n.restartWithRecovery()
}
