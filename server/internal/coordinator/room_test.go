package coordinator

import (
	"errors"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

func TestGroupsStayWithinTheBudgetUnlessTheyAreRestored(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.c.env.budget = budget.New()
		f.c.env.budget.SetMax(3 * (groupBytes + partitionBytes))
		create := func(name string) *errcode.Error { return f.c.Create(f.Context(), name, "", group.QueueSettings()) }
		isRefused := func(err *errcode.Error) bool { return err != nil && errors.Is(err, ErrNoRoom) }
		f.must(create("t:a"))
		f.must(create("t:b"))
		f.expect("a third group is refused", isRefused(create("t:c")), true)
		f.expect("larger settings are refused", isRefused(f.c.Alter(f.Context(), "t:a", "", func(s *group.Settings) *errcode.Error {
			s.Records.Filter = strings.Repeat("t.a,", 2000) + "t.b"
			return nil
		})), true)

		_, err := f.c.Import(f.Context(), &backup.Group{Name: "t:restored", Settings: group.QueueSettings().Text()})
		f.must(err)
		f.must(f.c.Alter(f.Context(), "t:a", "", func(*group.Settings) *errcode.Error { return nil }))

		f.must(f.c.Delete(f.Context(), "t:restored", true))
		f.must(f.c.Delete(f.Context(), "t:b", true))
		f.must(create("t:c"))
	})
}
