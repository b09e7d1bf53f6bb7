package console

import (
	"net/http/httptest"
	"os"
	"testing"
	"testing/iotest"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestParseFormReportsItsDeadline(t *testing.T) {
	r := httptest.NewRequest("POST", "/", iotest.ErrReader(os.ErrDeadlineExceeded))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if err := new(console).newVisit(httptest.NewRecorder(), r, route{}).parseForm(formBytes); err == nil || err.Code != errcode.BadSize {
		t.Errorf("got %v", err)
	}
}
