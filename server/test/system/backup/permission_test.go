package backup

import (
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestUserWithBackupRuleMakesTheSameBackupAndCannotRestore(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(t *testing.T, env []string) (url string){
		"one server": func(t *testing.T, env []string) string { return harness.StartIn(t, env).Client },
		"cluster": func(t *testing.T, env []string) string {
			return testcluster.Start(t, testcluster.Options{Env: env}).URL()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			backUpWithRule(connect(t, start(t, []string{"TRUNKLINE_TIER_URL=file://" + t.TempDir()})))
		})
	}
}

// fillAllKinds creates a tiered, a plain, a compacted and a transactional topic with 10, 30, 1 and 1 records, and a group.
func (s *site) fillAllKinds() {
	s.run("trunkline topic create orders --set tier=on --set local.bytes=0 && trunkline topic create plain --partitions 3", 0)
	s.run("trunkline topic create table --set cleanup=compact && trunkline topic create paid", 0)
	s.publish(1, 10)
	s.evict()
	s.fill("plain", 30, 10)
	s.run("trunkline pub table --key k v && trunkline group create g && trunkline group seek g plain@latest", 0)
	for _, command := range []string{"BEGIN", "SEND paid x", "COMMIT"} {
		_, err := s.Command(patient(s.t), command, nil)
		must(s.t, err)
	}
}

// awaitAtAllBrokers repeats a command at each broker until it succeeds and prints a text.
func (s *site) awaitAtAllBrokers(command, text string) {
	for address := range strings.SplitSeq(s.url, ",") {
		harness.Eventually(s.t, address+" reports "+text, func() bool {
			out, code := s.console.Run(s.t, command+" -s "+address)
			return code == "0" && strings.Contains(out, text)
		})
	}
}

func backUpWithRule(from *site) {
	t := from.t
	from.fillAllKinds()
	_, root, err := from.AddUser(patient(t), "root", trunkline.UserAdmin(true), trunkline.UserToken(true))
	must(t, err)
	asRoot, asNightly := "export TRUNKLINE_TOKEN="+root+"; ", "export TRUNKLINE_TOKEN=$(cat token); "
	from.awaitAtAllBrokers(asRoot+"trunkline user ls", "root")
	from.run(asRoot+"trunkline user add nightly --token > token && trunkline acl add nightly backup cluster", 0)
	from.run(asRoot+"trunkline acl add '*' consume,describe 'topic:>' --deny && trunkline acl add '*' consume,describe 'group:>' --deny", 0)
	from.awaitAtAllBrokers(asNightly+"trunkline acl ls nightly", "group:>")

	from.run(asRoot+"trunkline backup by-root", 0)
	got := from.summary(asNightly + "trunkline backup by-rule")
	if got.Topics != 4 || got.Groups != 1 || got.Records != 42 || len(got.Notes)+len(got.Missed) > 0 {
		t.Errorf("got %+v", got)
	}
	from.run(`sed -E 's/"(crc32c|began)":[^,]*,//g' by-root/runs/000001.json > root.json`, 0)
	from.run(`sed -E 's/"(crc32c|began)":[^,]*,//g' by-rule/runs/000001.json > rule.json`, 0)
	from.run("diff root.json rule.json && diff -r by-root/records by-rule/records && cat rule.json", 0, `{"format":5`, `"transactions":true`)
	from.run(asNightly+"trunkline restore by-rule", 4, "not an administrator")

	to := harness.Start(t)
	from.run("trunkline restore by-rule -s "+to.Client, 0, "Restored 4 topics")
	from.run(asNightly+"trunkline backup again -s "+to.Client, 0, "Copied 42 records")
}
