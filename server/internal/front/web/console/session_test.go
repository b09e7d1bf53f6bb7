package console

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestCookieIsSecureAtAnHTTPSConsoleURL(t *testing.T) {
	c := &console{url: "https://mq.test"}
	for target, want := range map[string]bool{
		"http://mq.test/login": true, "http://mq.test:443/login": true, "http://broker:8766/login/callback": true, "http://broker:8766/login": false,
	} {
		if got := c.cookieOf(httptest.NewRequest(http.MethodGet, target, nil)).Secure; got != want {
			t.Errorf("%s: Secure is %v", target, got)
		}
	}
}
