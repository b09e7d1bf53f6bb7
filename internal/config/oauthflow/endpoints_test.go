package oauthflow

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

type fixedBody string

func (b fixedBody) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(string(b)))}, nil
}

func TestCheckTokenURLNeedsTheWordOfTheLoginPagesSite(t *testing.T) {
	const published = `{"token_endpoint":"https://tokens.example/t"}`
	for _, row := range []struct {
		issuer, tokenURL string
		document         fixedBody
		want             bool
	}{
		{"https://other.example", "https://login.example/t", "", true},
		{"https://login.example", "https://tokens.example/t", published, true},
		{"https://login.example", "https://other.example/t", published, false},
		{"https://login.example", "https://tokens.example/t", "unavailable", false},
		{"https://other.example", "https://tokens.example/t", published, false},
	} {
		c := Client{Transport: row.document, Login: answer.BrowserLogin{Issuer: row.issuer, AuthURL: "https://login.example/a", TokenURL: row.tokenURL}}
		if err := c.CheckTokenURL(t.Context()); (err == nil) != row.want {
			t.Errorf("%+v: %v", row, err)
		}
	}
}
