package console

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

func TestGroupNameIsUnescapedUnlessThatHidesCharacters(t *testing.T) {
	for name, want := range map[string]string{
		group.FromKafka("my group/ü"):    "my group/ü",
		group.FromKafka("100%41"):        "100%41",
		group.FromKafka(".."):            "..",
		group.QueueName("a%41.*", "x.y"): "a%41.*:x.y",
		group.FromKafka("a "):            "a%20",
		group.FromKafka("a  b"):          "a%20%20b",
		group.FromKafka("a\u202eb"):      "a%E2%80%AEb",
		group.FromKafka("\xff"):          "%FF",
	} {
		if got := groupName(name); got != want {
			t.Errorf("%s appears as %q, want %q", name, got, want)
		}
	}
}
