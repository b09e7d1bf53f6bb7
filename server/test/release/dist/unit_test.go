package dist

import (
	"os"
	"regexp"
	"testing"
)

func TestUnitWaitsForAndFindsTheAddresses(t *testing.T) {
	unit, err := os.ReadFile("../../../../packaging/trunkline.service")
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"RestrictAddressFamilies=.*AF_NETLINK", "After=network-online.target", "StartLimitIntervalSec=0", "RestartSec="} {
		if !regexp.MustCompile("(?m)^" + line).Match(unit) {
			t.Errorf("the unit has no line %s", line)
		}
	}
}
