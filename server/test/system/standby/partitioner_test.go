package standby

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestCopyFollowsTheSettingsOfThePartitioner(t *testing.T) {
	plugin := filepath.Join(t.TempDir(), "trunkline-plugin-partitioner-pins")
	if out, err := exec.Command("go", "build", "-o", plugin, "../../../../plugins/sdk/examples/pins").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for name, follow := range map[string]func(p *pair) (mirror string){
		"trunkline": func(p *pair) string { p.copyCluster(); return "primary" },
		"kafka":     func(p *pair) string { p.mirror(); return "old" },
	} {
		t.Run(name, func(t *testing.T) {
			p := start(t)
			for _, data := range []string{p.primary.Data, p.standby.Data} {
				p.run("trunkline plugin install " + plugin + " --data " + data)
			}
			scenario.Ask(t, p.primary, "TOPIC CREATE t partitions=2 partitioner=pins partitioner.pins=a=1", "+OK")
			scenario.Ask(t, p.primary, "SEND t#a 1", "+OK t/1@0")
			mirror := follow(p)
			p.eventually("trunkline topic info t", "a=1")
			scenario.Ask(t, p.primary, "TOPIC ALTER t partitioner.pins=a=0 accept_reorder=true", "+OK")
			p.eventually("trunkline topic info t", "a=0")
			scenario.Ask(t, p.standby, "TOPIC ALTER t partitioner.pins=a=1 accept_reorder=true", "-ERR TOPIC_MIRRORED")
			scenario.Ask(t, p.primary, "TOPIC ALTER t partitions=4 partitioner.pins=a=3 accept_reorder=true", "+OK")
			p.eventually("trunkline topic info t", "a=3")
			p.run("trunkline mirror promote " + mirror + " --force")
			scenario.Ask(t, p.standby, "SEND t#a 2", "+OK t/3@0")
		})
	}
}
