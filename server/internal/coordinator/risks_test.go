package coordinator

import (
	"testing"
	"time"
)

func TestTransactionRiskGrowsWithTheAge(t *testing.T) {
	for age, want := range map[time.Duration]struct{ isRisk, mayEnd bool }{
		time.Second:      {false, true},
		5 * time.Second:  {true, true},
		30 * time.Second: {true, false},
	} {
		if risk, isRisk := transactionRisk("job", age); isRisk != want.isRisk || risk.MayEnd != want.mayEnd {
			t.Errorf("after %v: got %t and %+v, want %+v", age, isRisk, risk, want)
		}
	}
}
