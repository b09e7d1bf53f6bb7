package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// tieredSites has two servers with one bucket, and the console of the old one.
type tieredSites struct {
	*site
	bucket string
	server *harness.Server
	next   *site
}

// startTiered creates the topic orders, whose records 1 to 10 are only in the bucket.
func startTiered(t *testing.T) *tieredSites {
	t.Parallel()
	s := &tieredSites{bucket: t.TempDir()}
	env := []string{"TRUNKLINE_TIER_URL=file://" + s.bucket}
	s.server = harness.StartIn(t, env)
	s.site = connect(t, s.server.Client)
	s.next = connect(t, harness.StartIn(t, env).Client)
	s.console.Set("OLD", s.url)
	s.console.Set("NEW", s.next.url)
	s.run("trunkline topic create orders --set tier=on --set local.bytes=0", 0)
	s.publish(1, 10)
	s.evict()
	return s
}

func (s *site) publish(first, last int) {
	s.t.Helper()
	s.run(fmt.Sprintf("seq %d %d | trunkline pub orders --lines --key k", first, last), 0)
}

// evict moves all present records of orders to the bucket. Later ones stay local.
func (s *site) evict() {
	s.run("trunkline topic alter orders --set segment.time=1s", 0)
	harness.Eventually(s.t, "the records are evicted", func() bool {
		info, err := s.TopicInfo(patient(s.t), "orders")
		return err == nil && info.Partitions[0].Tier != nil && info.Partitions[0].Tier.LocalStart == info.Partitions[0].HighWatermark
	})
	s.run("trunkline topic alter orders --set segment.time=1h", 0)
}

// wantNumbers checks what trunkline sub prints. ranges has pairs of a first and a last number.
func (s *site) wantNumbers(source string, ranges ...int) {
	s.t.Helper()
	var want []string
	for pair := range slices.Chunk(ranges, 2) {
		for n := pair[0]; n <= pair[1]; n++ {
			want = append(want, fmt.Sprint(n))
		}
	}
	if got := strings.Fields(s.run("trunkline sub "+source+" --exit 2> /dev/null", 0)); !slices.Equal(got, want) {
		s.t.Fatalf("%s has %v, want %v", source, got, want)
	}
}

var numberedCommand = regexp.MustCompile("(?m)^\\d\\. [^`\n]*`((?:trunkline|mv) [^`]+)`")

// follow runs the commands in the numbered steps of a section of the manual, in a directory.
func (s *site) follow(page, heading, dir string) {
	s.t.Helper()
	text, err := os.ReadFile("../../../../docs/guides/" + page)
	must(s.t, err)
	_, section, _ := strings.Cut(string(text), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	steps := numberedCommand.FindAllStringSubmatch(section, -1)
	if len(steps) == 0 {
		s.t.Fatalf("%s has no steps under %q", page, heading)
	}
	for _, step := range steps {
		s.run("cd "+dir+" && "+step[1], 0)
	}
}

func TestRestoreDoesNotAdviseDeletingATieredTopic(t *testing.T) {
	s := startTiered(t)
	s.next.publish(1, 1)
	s.run("trunkline backup other -s $NEW", 0)
	s.run("! trunkline restore other", 0, "would also delete its records in object storage")
}

func TestPlannedMoveByTheManualLosesNothing(t *testing.T) {
	s := startTiered(t)
	s.publish(11, 15)
	s.wantNumbers("orders --group g", 1, 15)
	s.publish(16, 20)
	s.run("trunkline doctor || true", 0, "not uploaded yet: 10 records")
	s.follow("takeover.md", "Move to another cluster", ".")
	s.next.publish(21, 21)
	s.next.wantNumbers("orders@earliest", 1, 21)
	s.next.wantNumbers("orders --group g", 16, 21)
}

func TestBackupAndBucketCombineInEitherOrder(t *testing.T) {
	for _, newer := range []string{"backup", "bucket"} {
		for _, first := range []string{"takeover", "restore"} {
			t.Run(first+" first with a newer "+newer, func(t *testing.T) {
				s := startTiered(t)
				s.publish(11, 15)
				s.wantNumbers("orders --group g", 1, 15)
				s.run("trunkline backup nightly", 0)
				s.publish(16, 20)
				if newer == "bucket" {
					s.evict()
				} else {
					s.run("trunkline backup nightly", 0)
				}
				s.server.Kill()
				if first == "takeover" {
					s.follow("takeover.md", "Recover after a disaster", ".")
				} else {
					s.run("trunkline restore nightly -s $NEW && trunkline tier takeover orders --force -s $NEW", 0, "restored as a copy", "may be missing")
				}
				s.next.publish(21, 21)
				s.run("trunkline restore nightly -s $NEW", 0)
				s.next.evict()
				s.next.wantNumbers("orders@earliest", 1, 21)
				s.next.wantNumbers("orders --group g", 16, 21)
				s.next.run("test $(trunkline tier ls | grep -c orders) = 1", 0)
			})
		}
	}
}

func TestRestoredGroupGetsTheRecordsThatHaveReusedItsOffsets(t *testing.T) {
	s := startTiered(t)
	s.publish(11, 15)
	s.wantNumbers("orders --group g", 1, 15)
	s.run("trunkline backup nightly && trunkline tier takeover orders --force -s $NEW", 0)
	s.next.publish(101, 110)
	s.run("trunkline restore nightly -s $NEW", 0, "will lack the backup's offsets 10 to 14")
	s.next.wantNumbers("orders --group g", 101, 110)
}

func TestRestoreContinuesABucketThatEndsInsideABatch(t *testing.T) {
	s := startTiered(t)
	s.publish(11, 15)
	s.run("trunkline topic trim orders/0@12 && trunkline backup nightly", 0)
	s.follow("takeover.md", "Recover after a disaster", ".")
	s.next.wantNumbers("orders@earliest", 13, 15)
}

func TestRestoreDrillDoesNotAffectOwner(t *testing.T) {
	s := startTiered(t)
	s.run("trunkline backup nightly && trunkline restore nightly -s $NEW", 0)
	s.next.publish(101, 101)
	s.next.run("! trunkline tier takeover orders", 0, "has got new records")
	s.next.run("trunkline topic rm orders", 0)
	s.run("trunkline restore nightly --set tier=off -s $NEW", 0)
	s.next.wantNumbers("orders@earliest", 1, 10)
	s.publish(11, 11)
	s.evict()
	s.wantNumbers("orders@earliest", 1, 11)
}

func TestAdviceForACopyThatHasEvictedItsNewestRecordsLosesNothing(t *testing.T) {
	s := startTiered(t)
	s.publish(11, 15)
	s.run("trunkline backup nightly && trunkline restore nightly -s $NEW", 0)
	s.next.evict()
	advice := s.next.run("! trunkline tier takeover orders", 0, "and then the restore again")
	for _, command := range regexp.MustCompile(`trunkline (topic rm|tier takeover) \w+`).FindAllString(advice, -1) {
		s.next.run(strings.Replace(command, "takeover", "takeover --force", 1), 0)
	}
	s.run("trunkline restore nightly -s $NEW", 0)
	s.next.wantNumbers("orders@earliest", 1, 15)
}

func TestTakingATopicBackByTheManualKeepsTheRecordsOfBothOwners(t *testing.T) {
	s := startTiered(t)
	s.publish(11, 60)
	s.wantNumbers("orders --group billing", 1, 60)
	s.next.run("trunkline tier takeover orders --force", 0)
	s.next.publish(101, 101)
	s.next.evict()
	saving := regexp.MustCompile(`trunkline get [^,)]+`)
	var command string
	harness.Eventually(t, "doctor names the stranded records", func() bool {
		command = saving.FindString(s.run("trunkline doctor || true", 0))
		return command != ""
	})
	s.run("test $("+command+" | wc -l) = 50", 0)
	command = saving.FindString(s.run("! trunkline tier takeover orders --force", 0))
	s.run("test $("+command+" | wc -l) = 60", 0)
	s.run("trunkline backup b", 0, "Copied 60 records")
	s.follow("takeover.md", "Take a topic back", ".")
	s.wantNumbers("orders --group billing", 1, 10, 101, 101)
	s.wantNumbers("orders-saved@earliest", 1, 60)
	s.run("trunkline log verify "+s.server.Data+"/discarded/*/orders-0; trunkline doctor || true", 0, "offsets 10 to 59", "has set aside")
}

func TestBackupSavesAnAttachmentWithoutItsRecords(t *testing.T) {
	s := startTiered(t)
	s.next.run("trunkline tier attach orders && trunkline pub own 1", 0)
	s.next.wantNumbers("orders --group g", 1, 10)
	s.next.run("trunkline backup b && trunkline topic rm orders && trunkline restore b --topic orders", 0, "saved as an attachment", "stay in object storage")
	s.next.run("! trunkline pub orders x", 0, "read-only")
	s.next.wantNumbers("orders@earliest", 1, 10)
	s.next.wantNumbers("orders --group g")
	s.run("trunkline topic rm orders", 0)
	s.next.run("while trunkline tier ls | grep -q orders; do sleep 0.2; done; trunkline backup b", 0)
	s.next.run("trunkline restore b -s "+s.url, 0, "orders is left out")
	s.wantNumbers("own@earliest", 1, 1)
}

func TestLostObjectStopsNeitherTheBackupNorTheOtherRecords(t *testing.T) {
	s := startTiered(t)
	s.run("trunkline backup b && trunkline pub own 1", 0)
	s.publish(11, 20)
	s.evict()
	s.publish(21, 30)
	s.run("rm "+s.bucket+"/*/0/*0010-*", 0)
	s.run("! trunkline backup b --keep 1 --wait 3s", 0, "Run 2 is stored", "orders")
	s.run("trunkline restore b -s $NEW", 0, "later backups could not read it")
	s.next.wantNumbers("own@earliest", 1, 1)
	s.next.wantNumbers("orders@earliest", 1, 10)
	s.follow("troubleshoot.md", "Records cannot be restored", ".")
	s.wantNumbers("orders-saved@earliest", 1, 10)
	s.wantNumbers("orders@earliest", 21, 30)
}

func TestRepairByTheManualLosesOnlyTheDamagedRecord(t *testing.T) {
	s := startTiered(t)
	s.publish(11, 15)
	s.publish(777777, 777777)
	s.publish(16, 20)
	s.run("f=$(grep -l 777777 "+s.server.Data+"/logs/orders-0/*.log); printf x | dd of=$f bs=1 conv=notrunc seek=$(grep -abo 777777 $f | cut -d: -f1)", 0)
	s.run("trunkline topic alter orders --set segment.time=1s; until trunkline doctor | grep -q 'log repair'; do sleep 0.2; done", 0)
	s.server.Term()
	s.follow("troubleshoot.md", "Repair a partition that is still online", s.server.Data)
	s.server.Restart()
	repaired := connect(t, s.server.Client)
	repaired.evict()
	repaired.wantNumbers("orders@earliest", 1, 20)
}

func TestReplacingATopicByTheManualKeepsItsOtherPartition(t *testing.T) {
	t.Parallel()
	server := harness.Start(t)
	connect(t, server.Client).run("trunkline topic create orders --partitions 2 && seq 50 | trunkline pub orders/1 --lines --key k", 0)
	server.Term()
	must(t, os.RemoveAll(filepath.Join(server.Data, "logs", "orders-0")))
	server.Restart()
	s := connect(t, server.Client)
	s.follow("troubleshoot.md", "Replace a topic", ".")
	s.wantNumbers("orders/1@earliest", 1, 50)
}

func TestRecentCopyOfDataDirectoryIsFrozenUntilItsTakeover(t *testing.T) {
	if sys.BirthTime(t.TempDir()) == 0 {
		t.Skip("the file system reports no creation times")
	}
	s := startTiered(t)
	s.server.Term()
	copied := filepath.Join(t.TempDir(), "data")
	s.run("cp -R "+s.server.Data+" "+copied, 0)
	server := harness.Prepare(t, copied)
	server.Setenv("TRUNKLINE_TIER_URL=file://" + s.bucket)
	if err := server.Launch(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Kill)
	drill := connect(t, server.Client)
	harness.Eventually(t, "the manifest is loaded", func() bool { // a read waits only a second for it
		return !strings.HasPrefix(server.Dial().Ask("GET orders/0@earliest"), "-ERR")
	})
	drill.wantNumbers("orders@earliest", 1, 10)
	drill.run("trunkline tier ls && ! trunkline topic trim orders/0@5 && ! trunkline tier takeover orders", 0, "frozen", "nothing was deleted", "--force")
	if got := server.Dial().Ask("SEND orders x"); !strings.HasPrefix(got, "-ERR") || !strings.Contains(got, "data directory is a copy") {
		t.Errorf("the publish got %s", got)
	}
	drill.run("trunkline topic create local && trunkline pub local x", 0)
	drill.run("trunkline tier takeover orders --force", 0)
	drill.publish(11, 12)
	drill.wantNumbers("orders@earliest", 1, 12)
	server.Term()
	server.Restart()
	drill = connect(t, server.Client)
	drill.run("trunkline topic trim orders/0@5 && trunkline tier ls", 0, "owned")
}
