// Package alerts checks the alerts and the dashboard in conf with Prometheus's own tool.
package alerts

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

const (
	alertsFile    = "../../../../conf/prometheus-alerts.yaml"
	dashboardFile = "../../../../conf/grafana-dashboard.json"
)

func TestPromtoolAcceptsAlertsAndDashboard(t *testing.T) {
	promtool := testenv.Program(t, "promtool")
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	text, err := os.ReadFile(dashboardFile)
	if err == nil {
		err = json.Unmarshal(text, &dashboard)
	}
	rules, queries := "groups:\n- name: dashboard\n  rules:\n", filepath.Join(t.TempDir(), "queries.yaml")
	for _, p := range dashboard.Panels {
		for _, q := range p.Targets {
			rules += fmt.Sprintf("  - {record: query%d, expr: %q}\n", len(rules), strings.ReplaceAll(q.Expr, "$__rate_interval", "1m"))
		}
	}
	if err != nil || os.WriteFile(queries, []byte(rules), 0o600) != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"check", "rules", alertsFile, queries}, {"test", "rules", "testdata/alerts.yaml"}} {
		if out, err := exec.Command(promtool, args...).CombinedOutput(); err != nil || strings.Contains(string(out), " 0 rules found") {
			t.Errorf("promtool %s: %v\n%s", args[0], err, out)
		}
	}
}
