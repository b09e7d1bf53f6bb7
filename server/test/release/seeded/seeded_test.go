// Package seeded shows that the test of all features together finds the seeded bugs of transactions.
package seeded

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// seedsMax is far above the one to three scenarios that a bug usually needs.
const seedsMax = 40

func TestCombinedTestFindsSeededBugs(t *testing.T) {
	program := filepath.Join(t.TempDir(), "combined.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-tags", "seededbugs", "-o", program, "../../combined")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the test: %v\n%s", err, out)
	}
	for _, bug := range []struct{ name, row, symptom string }{
		{"lost-marker", "Kafka commit", "records: lost"},
		{"late-commit", "late Kafka commit", "transactions: "},
		{"unfiltered-reader", "Kafka abort", "transactions: read although .* seen by text fetch"},
	} {
		t.Run(bug.name, func(t *testing.T) {
			play := func(seed int, bugs string) ([]byte, error) {
				cmd := exec.CommandContext(t.Context(), program, "-test.run", "Together", "-rows", "^"+bug.row+"$", "-seed", fmt.Sprint(seed))
				cmd.Env = append(os.Environ(), "SEEDED_BUGS="+bugs)
				return cmd.CombinedOutput()
			}
			wanted := regexp.MustCompile(`FAILURE with seed \d+: ` + bug.symptom + ".*\n.*")
			for seed := 1; seed <= seedsMax; seed++ {
				out, err := play(seed, bug.name)
				if err == nil || !wanted.Match(out) {
					continue
				}
				t.Logf("%s", wanted.Find(out))
				if out, err := play(seed, ""); err != nil {
					t.Errorf("the scenario also fails without the bug: %v\n%s", err, out)
				}
				return
			}
			t.Errorf("none of %d scenarios reports %q", seedsMax, bug.symptom)
		})
	}
}
