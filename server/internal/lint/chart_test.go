package lint

import (
	"bytes"
	"errors"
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
			t.Errorf("run: cp conf/%s packaging/helm/files/", name)
		}
	}
}
