package broker

import (
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

func TestMakeEverywhereListsOnlyBrokersWithDirectoriesAsInSync(t *testing.T) {
	for name, row := range map[string]struct {
		settings string
		askErr   error
		inSync   int
		want     errcode.Code
	}{
		"both running brokers": {"replicas=3 min.insync=2", nil, 2, ""},
		"one fails":            {"replicas=3 min.insync=1", io.EOF, 1, ""},
		"too few remain":       {"replicas=3 min.insync=2", io.EOF, 2, errcode.StorageUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			f.join(3)
			f.cluster.state.Members = []Member{runningMember(2)}
			f.cluster.askErr = row.askErr
			set := settingsWith(row.settings)
			meta := catalog.Topic{Name: "t", ID: datadir.RandomID(), State: catalog.Creating, Partitions: 1, Epochs: []record.Epoch{5}, Settings: set.Text()}
			f.must(f.provisioner.assign(f.Context(), f.store, &meta))
			f.wantCode(f.provisioner.makeEverywhere(f.Context(), &meta, 0), row.want)
			equal(f, "replicas", len(meta.Parts[0].Replicas), 3)
			equal(f, "in-sync replicas", len(meta.Parts[0].ISR), row.inSync)
			equal(f, "epoch", meta.Parts[0].Epoch, 5)
		})
	}
}
