package backupcmd

import (
	"errors"
	"testing"
)

func TestAlternatingErrorsAreReportedOnce(t *testing.T) {
	warnings := 0
	one := task{shell: &Shell{JSON: new(false), Warn: func(error) { warnings++ }}}
	for range 3 {
		one.warn(errors.New("a/0 is offline"))
		one.warn(errors.New("a/1 is offline"))
	}
	if warnings != 2 {
		t.Errorf("%d warnings", warnings)
	}
}
