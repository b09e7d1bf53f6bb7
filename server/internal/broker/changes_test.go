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

func TestRunCreationExcludesOnlyOverlappingSubjects(t *testing.T) {
	for name, row := range map[string]struct {
		name     string
		patterns []string
		want     error
	}{
		"other subjects":       {"T", []string{"b.>"}, nil},
		"other plain topic":    {"b.1", nil, nil},
		"overlapping subjects": {"T", []string{"b", "*.1"}, errChanging},
		"recorded name":        {"a.1", nil, errChanging},
		"same name":            {"S", []string{"b.>"}, errChanging},
	} {
		runRow(t, name, func(f *fixture) {
			create := func(ctx context.Context) error {
				return f.changes.runCreation(ctx, row.name, row.patterns, 1, func(context.Context) error { return nil })
			}
			f.must(f.changes.runCreation(f.Context(), "S", []string{"a.*"}, 1, func(ctx context.Context) error {
				f.wantError(create(ctx), row.want)
				return nil
			}))
			f.must(create(f.Context()))
		})
	}
}
