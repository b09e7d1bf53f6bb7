package broker

import (
	"context"
	"testing"
)

func TestRunBesideExcludesSameNameAndChangesThatRunAlone(t *testing.T) {
	for name, row := range map[string]struct {
		name string
		want error
	}{
		"other name":     {"c", nil},
		"same name":      {"a.b", errChanging},
		"colliding name": {"a_b", errChanging},
	} {
		runRow(t, name, func(f *fixture) {
			nothing := func(context.Context) error { return nil }
			f.must(f.changes.runBeside(f.Context(), "a.b", 0, func(ctx context.Context) error {
				f.wantError(f.changes.runBeside(ctx, row.name, 1, nothing), row.want)
				f.wantError(f.changes.run(ctx, nothing), errChanging)
				return nil
			}))
			f.EndChanges()
			f.wantError(f.changes.run(f.Context(), nothing), errShuttingDown)
		})
	}
}
