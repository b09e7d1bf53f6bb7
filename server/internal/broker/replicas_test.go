package broker

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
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

func TestChooseReplicasNeverGivesOneCopyUnasked(t *testing.T) {
	restored := NewTopic{restored: &backup.RestoreTopic{}}
	mirrored := NewTopic{mirror: mirroring.State{Mirror: "m"}}
	for name, row := range map[string]struct {
		brokers                 int32
		store, settings, preset string
		topic                   NewTopic
		want                    string // replicas, min.insync and whether it is early, or an error code
	}{
		"pair":                    {2, "filelog", "replicas=2", "", NewTopic{}, "2 2 false"},
		"pair with min.insync":    {2, "filelog", "replicas=2 min.insync=1", "", NewTopic{}, "2 1 false"},
		"chosen single":           {1, "filelog", "replicas=1", "", NewTopic{}, "1 1 false"},
		"single by preset":        {3, "filelog", "", "1", NewTopic{}, "1 1 false"},
		"stream below its preset": {2, "filelog", "", "3", NewTopic{Stream: []byte("{}")}, "2 2 true"},
		"archive":                 {3, "archive", "", "", NewTopic{}, "BAD_SETTING"},
		"archive, small cluster":  {1, "archive", "", "3", NewTopic{}, "BAD_SETTING"},
		"archive, chosen":         {3, "archive", "replicas=1", "", NewTopic{}, "1 1 false"},
		"archive, preset":         {3, "archive", "", "1", NewTopic{}, "1 1 false"},
		"archive, restored":       {3, "archive", "", "", restored, "1 1 true"},
		"archive, mirrored":       {3, "archive", "", "", mirrored, "1 1 false"},
		"restored into a pair":    {2, "filelog", "replicas=3", "", restored, "2 2 true"},
		"restored into one":       {1, "filelog", "replicas=3 min.insync=3", "", restored, "1 1 true"},
		"restored earlier pair":   {3, "filelog", "replicas=2", "", restored, "2 1 false"},
	} {
		runRow(t, name, func(f *fixture) {
			f.join(row.brokers)
			n := row.topic
			n.Set = settingsWith(row.settings)
			n.defaults = setting.Preset{"replicas": row.preset}
			d := storage.Description{Name: row.store, Replicated: row.store == catalog.DefaultStore}
			got := string(codeOf(f.provisioner.chooseReplicas(f.Context(), f.store, d, "t", &n)))
			equal(f, "result", cmp.Or(got, fmt.Sprint(n.Set.Replicas, n.Set.InSyncMin(), n.isEarly)), row.want)
		})
	}
}

func TestBackupHasASingleReplicaOnlyIfItWasChosen(t *testing.T) {
	for settings, want := range map[string]string{"": "", "replicas=1": "1"} {
		for kind, prepare := range map[string]step{"single server": unchanged, "cluster": joinCluster} {
			runRow(t, kind+"/"+settings, func(f *fixture) {
				prepare(f)
				topic, err := f.CreateTopic(f.Context(), "t", NewTopic{Set: settingsWith(settings)})
				f.must(err)
				equal(f, "replicas", f.Backups().describe(f.Context(), topic).Settings["replicas"], want)
			})
		}
	}
}
