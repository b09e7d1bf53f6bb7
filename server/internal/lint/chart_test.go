package lint

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// A chart can read only its own folder, and Helm warns of symbolic links.
func TestChartHasCurrentCopiesOfTheMonitoringFiles(t *testing.T) {
	for _, name := range []string{"prometheus-alerts.yaml", "grafana-dashboard.json"} {
		original, originalErr := os.ReadFile(filepath.Join(root, "conf", name))
		copied, copyErr := os.ReadFile(filepath.Join(root, "packaging/helm/files", name))
		if err := errors.Join(originalErr, copyErr); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(original, copied) {
			t.Errorf("the chart has an outdated %s; run make chart", name)
		}
	}
}

func TestChartHasTheVersionNumber(t *testing.T) {
	number, numberErr := os.ReadFile(filepath.Join(root, "internal/buildinfo/VERSION"))
	chart, chartErr := os.ReadFile(filepath.Join(root, "packaging/helm/Chart.yaml"))
	if err := errors.Join(numberErr, chartErr); err != nil {
		t.Fatal(err)
	}
	want := fmt.Appendf(nil, "\nversion: %s\nappVersion: %[1]q\n", bytes.TrimSpace(number))
	if !bytes.Contains(chart, want) {
		t.Errorf("Chart.yaml lacks %q; run make chart", want)
	}
}
