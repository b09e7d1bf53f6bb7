package bulk

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"text/template"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// repeated holds the values for templates.
type repeated struct{ Count int }

// Time is the time of day, RFC 3339 with milliseconds.
func (repeated) Time() string { return time.Now().UTC().Format(line.TimeLayout) }

// Unix is the time in seconds.
func (repeated) Unix() int64 { return time.Now().Unix() }

// randomMax is the longest random text in a template.
const randomMax = 1 << 20

func randomText(n int) (string, error) {
	if n < 0 || n > randomMax {
		return "", fmt.Errorf("random %d is not from 0 to %d", n, randomMax)
	}
	const letters = "abcdefghijklmnopqrstuvwxyz0123456789"
	b := make([]byte, n)
	for i := range b {
		b[i] = letters[rand.IntN(len(letters))]
	}
	return string(b), nil
}

// NewRepeater returns a function that creates the records in turn. Texts without {{ are not changed. If a
// template fails, that function returns the result of refuse.
func NewRepeater(m trunkline.Message, templates bool, refuse func(error) error) (func() (*trunkline.Message, error), error) {
	fixed := func() (*trunkline.Message, error) { return &m, nil }
	if !templates {
		return fixed, nil
	}
	var fields []func(data repeated) error
	executing := regexp.MustCompile(`^template: .* at | in type \w+\.\w+$`) // where in this program it happened
	add := func(what string, field *[]byte) error {
		if !bytes.Contains(*field, []byte("{{")) {
			return nil
		}
		t, err := template.New(what).Option("missingkey=error").Funcs(template.FuncMap{"random": randomText}).Parse(string(*field))
		if err != nil {
			return fmt.Errorf("%s is not a template: %w; --template=false leaves it as it is", what, err)
		}
		fields = append(fields, func(data repeated) error {
			var b bytes.Buffer
			if err := t.Execute(&b, data); err != nil {
				return fmt.Errorf("%s: %s; there are .Count, .Time, .Unix and random N", what, executing.ReplaceAllString(err.Error(), ""))
			}
			*field = b.Bytes()
			return nil
		})
		return nil
	}
	err := errors.Join(add("BODY", &m.Value), add("key", &m.Key))
	for i := range m.Headers {
		err = errors.Join(err, add("header "+m.Headers[i].Name, &m.Headers[i].Value))
	}
	if err != nil || len(fields) == 0 {
		return fixed, err
	}
	number := 0
	return func() (*trunkline.Message, error) {
		number++
		for _, field := range fields {
			if err := field(repeated{number}); err != nil {
				return nil, refuse(err)
			}
		}
		return &m, nil
	}, nil
}
