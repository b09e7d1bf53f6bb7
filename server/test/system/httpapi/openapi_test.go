package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"regexp"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
)

// description is the OpenAPI file. Its objects are closed, so that a field that it lacks fails a test.
var description = sync.OnceValues(func() (*openapi3.T, error) {
	doc, err := openapi3.NewLoader().LoadFromFile("../../../internal/front/web/api/openapi.yaml")
	if err != nil {
		return nil, err
	}
	for _, s := range doc.Components.Schemas {
		if len(s.Value.Properties) > 0 {
			s.Value.AdditionalProperties.Has = new(false)
		}
	}
	return doc, doc.Validate(context.Background())
})

var pathParameter = regexp.MustCompile(`\{\w+\}`)

// validate compares an answer with the OpenAPI file.
func validate(t *testing.T, answer *http.Response, body []byte) {
	t.Helper()
	doc, err := description()
	if err != nil {
		t.Fatal(err)
	}
	q, described := answer.Request, doc.Components.Responses["Error"]
	for path, item := range doc.Paths.Map() {
		op := item.GetOperation(q.Method)
		if op != nil && answer.StatusCode < 300 && regexp.MustCompile("^"+pathParameter.ReplaceAllString(path, "[^/]+")+"$").MatchString(q.URL.EscapedPath()) {
			described = op.Responses.Status(answer.StatusCode)
		}
	}
	if described == nil || described.Value.Content.Get(answer.Header.Get("Content-Type")) == nil {
		t.Fatalf("%s %s: the file lacks %s with %s", q.Method, q.URL, answer.Status, answer.Header.Get("Content-Type"))
	}
	if schema := described.Value.Content.Get(answer.Header.Get("Content-Type")).Schema; schema != nil {
		var value any
		if err = json.Unmarshal(body, &value); err == nil {
			err = schema.Value.VisitJSON(value)
		}
	}
	if err != nil {
		t.Errorf("%s %s: %.2000v", q.Method, q.URL, err)
	}
}
