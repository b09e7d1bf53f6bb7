//go:build linux

package deploy

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
)

// cutPower cuts the power of a loaded cluster several times. It returns the number of acknowledged records that a later
// boot has not found. The host keeps the acknowledgements, because a power cut would destroy them in the guest.
func cutPower(t *testing.T, cuts int, flags string) (lost int) {
	g := newGuest(t)
	acked := make(map[string]bool)
	for boot := 0; boot <= cuts; boot++ {
		missing := maps.Clone(acked)
		remaining := 200 + rand.N(600)
		t.Logf("boot %d: %d records are acknowledged, and the next cut follows %d more", boot, len(acked), remaining)
		g.run("TestPower", fmt.Sprintf("%s -boot %d -last=%t", flags, boot, boot == cuts), func(line string) bool {
			switch word, id, _ := strings.Cut(line, " "); word {
			case "stored":
				delete(missing, id)
			case "acked":
				acked[id] = true
				remaining--
			default:
				g.show(line)
			}
			return remaining > 0
		})
		for id := range missing {
			delete(acked, id)
			lost++
		}
	}
	return lost
}

func TestPowerCuts(t *testing.T) {
	for _, row := range []struct {
		name  string
		cuts  int
		flags string
		loses bool
	}{
		{"ext4", 10, "-filesystem ext4", false},
		{"XFS", 10, "-filesystem xfs", false},
		{"Compose", 1, "-compose", false},
		{"control without fsync", 1, "-filesystem ext4 -sync never", true},
	} {
		t.Run(row.name, func(t *testing.T) {
			lost := cutPower(t, row.cuts, row.flags)
			t.Logf("%d acknowledged records are lost", lost)
			if (lost > 0) != row.loses {
				t.Errorf("want a loss: %t", row.loses)
			}
		})
	}
}
