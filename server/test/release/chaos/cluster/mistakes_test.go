package cluster

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// harmFiles harms a random segment of a running broker: of the load, the table, the work queue, the groups, or a book.
func (n *nemesis) harmFiles(harm func(file string) error) {
	n.WaitReplicated()
	partition := n.random.IntN(partitions)
	logs := []string{
		n.either.Dir(topic, partition), n.either.Dir(topic, partition),
		n.either.Dir(table, 0), n.either.Dir(queue, 0), n.either.Dir("__groups", 0),
	}
	postings := books[n.random.IntN(len(books))]
	logs = append(logs, n.either.Dir(postings.topic, postings.partition), n.either.Dir(untiered, 0))
	log := logs[n.random.IntN(len(logs))]
	files, _ := filepath.Glob(filepath.Join(log, "*.log"))
	if len(files) == 0 {
		n.t.Fatalf("%s has no segment", log)
	}
	file := files[[]int{0, n.random.IntN(len(files)), len(files) - 1}[n.random.IntN(3)]]
	n.t.Log(file)
	// The broker may trim the file, or begin a segment, at the same moment.
	if err := harm(file); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTEMPTY) {
		n.t.Fatal(err)
	}
	n.hold(1.2, 2) // until the broker has looked at its files
	n.WaitReplicated()
	testcluster.Await(n.t, "the segments are back", func() error {
		return errors.Join(checkLocalPart(n.either, topic, partition), checkLocalPart(n.either, untiered, 0))
	})
}

// restoreDirectory starts a broker on a snapshot of its directory, sometimes as the first of all brokers.
func (n *nemesis) restoreDirectory() {
	b := n.either
	n.WaitReplicated()
	b.Pause()
	older := testcluster.Backup(n.t, b.Server.Data)
	b.Resume()
	n.awaitProgress()
	n.WaitReplicated()
	n.hold(0.2, 1)
	if n.random.IntN(3) > 0 {
		b.Kill()
	} else {
		testcluster.Kill(n.Brokers...)
	}
	testcluster.Restore(n.t, b.Server.Data, older)
	if !n.Options.Quorum { // a restored voter waits for both other voters
		n.startOneFirst()
	}
	n.StartAll()
	n.WaitReplicated()
}

// lendEmptyZooKeeper shows running brokers an empty ZooKeeper for a while.
func (n *nemesis) lendEmptyZooKeeper() {
	before := n.ReplaceZooKeeper()
	n.hold(0.5, 2)
	n.ReplaceZooKeeper(before...)
}

// recoverMetadata empties ZooKeeper under running brokers, and restarts them with --recover-metadata.
func (n *nemesis) recoverMetadata() {
	n.ReplaceZooKeeper()
	n.hold(0, 2)
	testcluster.Kill(n.Brokers...)
	n.restartWithRecovery()
}

func (n *nemesis) restartWithRecovery() {
	n.SetFlags("--recover-metadata")
	n.StartAll()
	n.SetFlags()
	n.awaitProgress()
	n.restartInTurn() // a second recovery needs a start without the flag
}

// deleteCheckpoints makes one broker or all of them read their transactions from the logs.
func (n *nemesis) deleteCheckpoints() {
	victims := [][]*testcluster.Broker{{n.either}, n.Brokers}[n.random.IntN(2)]
	testcluster.Kill(victims...)
	for _, b := range victims {
		files, _ := filepath.Glob(filepath.Join(b.Data, "dedup", "*", "*.transactions.*"))
		n.t.Logf("broker %d loses %d checkpoints", b.ID, len(files))
		for _, file := range files {
			if err := os.Remove(file); err != nil {
				n.t.Fatal(err)
			}
		}
	}
	n.startOneFirst()
}
