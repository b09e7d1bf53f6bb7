package backup

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// So many topics and groups are restored over several connections.
func TestRestoreOfManyTopicsAndGroupsIsComplete(t *testing.T) {
	t.Parallel()
	const count = 40
	from, to, dir := connect(t, harness.Start(t).Client), connect(t, harness.Start(t).Client), t.TempDir()
	for i := range count {
		for _, request := range []string{
			"TOPIC CREATE t%d subjects=s%[1]d.>", "SEND t%d value-%[1]d", "GROUP CREATE t%d:q share=records ack=none start=earliest",
		} {
			_, err := from.Command(patient(t), fmt.Sprintf(request, i), nil)
			must(t, err)
		}
	}
	from.summary("trunkline backup " + dir)
	if sum := to.summary("trunkline restore " + dir); sum.Topics != count || sum.Groups != count || sum.Records != count {
		t.Errorf("the restore reports %+v", sum)
	}
	for i := range count {
		if got := to.read(fmt.Sprint("t", i))[0]; len(got) != 1 || string(got[0].Value) != fmt.Sprint("value-", i) {
			t.Errorf("topic t%d has %v", i, got)
		}
	}
	groups, err := to.Groups(patient(t))
	must(t, err)
	for _, g := range groups {
		if g.Lag != 1 || len(groups) != count {
			t.Errorf("group %s of %d has a lag of %d", g.Name, len(groups), g.Lag)
		}
	}
}
