package console

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestHintsNameCommandsAndPaths(t *testing.T) {
	for want, err := range map[string]*errcode.Error{"check with trunkline topic ls": request.UnknownTopic("a"), "begin with /v1": errNoPage} {
		page := httptest.NewRecorder()
		new(console).refuse(page, httptest.NewRequest("GET", "/", nil), err)
		if !strings.Contains(page.Body.String(), want) {
			t.Errorf("the page lacks %q:\n%s", want, page.Body)
		}
	}
}
