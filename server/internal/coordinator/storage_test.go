package coordinator

import (
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

func TestApplyRejectsEntriesThatItCannotRead(t *testing.T) {
	for name, row := range map[string]struct {
		value         string
		fails, isLost bool
	}{
		"this version":  {`{"v":1}`, false, false},
		"later version": {`{"v":2}`, true, false},
		"no version":    {`{}`, true, true},
		"wrong type":    {`{"v":1,"positions":7}`, true, true},
	} {
		m := groupsMachine{states: make(map[string]*entry.State)}
		err := m.Apply(0, &record.Record{Key: []byte("id"), Value: []byte(row.value)})
		if (err != nil) != row.fails || errors.Is(err, errUnreadable) != row.isLost {
			t.Errorf("%s: got %v, want %+v", name, err, row)
		}
	}
}
