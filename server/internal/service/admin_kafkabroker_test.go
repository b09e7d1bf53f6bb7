package service

import (
	"strings"
	"testing"
)

func TestDescribeLogDirHasEachNamedAndVisibleTopicOnce(t *testing.T) {
	a := clusterAdmin{&withTopics(t, "a", "b", "c").allow("all, deny describe topic:c").Caller}
	for name, row := range map[string]struct {
		topics []string
		want   string
	}{
		"all":                {nil, "a b"},
		"none":               {[]string{}, ""},
		"repeated":           {[]string{"b", "a", "b"}, "a b"},
		"hidden and missing": {[]string{"c", "d", "b"}, "b"},
	} {
		dir, err := a.describeLogDir(t.Context(), DescribeLogDir{Topics: row.topics})
		var got []string
		for _, r := range dir.Replicas {
			got = append(got, r.Topic)
		}
		expect(t, name, outcomeOf(strings.Join(got, " "), err), row.want)
	}
}
