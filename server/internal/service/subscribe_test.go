package service

import (
	"fmt"
	"testing"
)

func TestNeverTopic(t *testing.T) {
	for _, test := range []struct {
		pattern string
		want    bool
	}{
		{"orders", false}, {"orders.*", false}, {">", false}, {"*", false}, {"*.tick", true}, {"a.tick", true}, {"*.>", false},
		{"_INBOX.a", true}, {"_INBOX.a.*", true}, {"_INBOX.>", true}, {"$SRV.>", true}, {"$JS.*.x", true}, {"a.b!.*", true}, {"__x.*", false},
		{"live.x", true}, {"live.>", true}, {"live.*", true}, {"live.*.x", true}, {"live", false}, {"*.x", false}, {"one.*", true}, {"one.>", false},
	} {
		t.Run(fmt.Sprintf("%q", test.pattern), func(t *testing.T) {
			if got := neverTopic(test.pattern, []string{"live.>", "one.*", "*.tick"}); got != test.want {
				t.Errorf("it is %v", got)
			}
		})
	}
}
