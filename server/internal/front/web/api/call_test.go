package api

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestBodySlightlyAboveTheLimitIsReadBeforeTheRefusal(t *testing.T) {
	for _, row := range []struct {
		name, expect string
		size, unread int
	}{
		{"slightly above", "", 11, 0},
		{"far above", "", 21, 21},
		{"not sent yet", "100-continue", 11, 11},
	} {
		body, tooLarge := strings.NewReader(strings.Repeat("x", row.size)), errcode.New(errcode.TooLarge, "", "")
		c := call{r: httptest.NewRequest("POST", "/", body)}
		c.r.Header.Set("Expect", row.expect)
		if _, err := c.body(10, tooLarge); err != tooLarge || body.Len() != row.unread {
			t.Errorf("%s: %v, with %d bytes unread", row.name, err, body.Len())
		}
	}
}
