package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestChooseReplicasFitsClusterWithoutLoweringRequests(t *testing.T) {
	for name, row := range map[string]struct {
		brokers                int32
		name, settings, preset string
		forming                error
		replicas               int
		want                   errcode.Code
	}{
		"two brokers":             {2, "t", "", "", nil, 1, ""},
		"three brokers":           {3, "t", "", "", nil, 3, ""},
		"four brokers":            {4, "t", "", "", nil, 3, ""},
		"one on each broker":      {2, "t", "replicas=2", "", nil, 2, ""},
		"too many":                {2, "t", "replicas=3", "", nil, 0, errcode.BadSetting},
		"too many in sync":        {3, "t", "replicas=2 min.insync=3", "", nil, 0, errcode.BadSetting},
		"preset":                  {2, "t", "", "2", nil, 2, ""},
		"preset below min.insync": {3, "t", "min.insync=3", "2", nil, 3, ""},
		"preset too high":         {2, "t", "", "3", nil, 0, errcode.MetadataUnavailable},
		"new cluster":             {2, "t", "", "", ErrForming, 0, errcode.MetadataUnavailable},
		"groups in a new cluster": {2, GroupsTopic, "", "", ErrForming, 2, ""},
	} {
		runRow(t, name, func(f *fixture) {
			f.join(row.brokers)
			f.cluster.state.Forming = row.forming
			n := NewTopic{Set: settingsWith(row.settings), defaults: setting.Preset{"replicas": row.preset}}
			err := f.provisioner.chooseReplicas(f.Context(), f.store, storage.Description{Name: catalog.DefaultStore, Replicated: true}, row.name, &n)
			f.wantCode(err, row.want)
			if err == nil {
				equal(f, "replicas", n.Set.Replicas, row.replicas)
				equal(f, "is early", n.isEarly, row.replicas == 1)
			}
		})
	}
}
