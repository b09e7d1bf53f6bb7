package schema

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"

	"github.com/trunkline-mq/trunkline/internal/admin/typo"
)

var (
	errMissing    = errors.New("the field is missing, but the schema requires it")
	errBadDefault = errors.New("the field is missing, and its default in the schema is invalid; give it a value")
	errDuplicate  = errors.New("the field appears twice; remove one of them")
)

// A fieldError names the place of an error within a value.
type fieldError struct {
	path string
	err  error
}

func (e *fieldError) Error() string {
	return fmt.Sprintf("field %s: %v", strings.TrimPrefix(e.path, "."), e.err)
}

func (e *fieldError) Unwrap() error { return e.err }

// inField puts a name in front of the path of an error.
func inField(name string, err error) error { return within("."+brief(name), err) }

func inItem(index int, err error) error { return within("["+strconv.Itoa(index)+"]", err) }

func within(step string, err error) error {
	const pathBytesMax = 500
	inner, ok := errors.AsType[*fieldError](err)
	switch {
	case !ok:
		return &fieldError{step, err}
	case len(inner.path) < pathBytesMax:
		inner.path = step + inner.path
	case !strings.HasPrefix(inner.path, "…"):
		inner.path = "…" + inner.path
	}
	return inner
}

// brief makes foreign text fit for one line of an error.
func brief(text string) string {
	const bytesMax = 300
	if len(text) > bytesMax {
		text = text[:bytesMax] + "…"
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, text)
}

func unusable(err error) error {
	return fmt.Errorf("the schema cannot be used: %s", brief(err.Error()))
}

func expected(what string, v value) error {
	got := brief(string(v))
	switch v.kind() {
	case kindObject:
		got = "an object"
	case kindArray:
		got = "an array"
	}
	return fmt.Errorf("expected %s, but got %s", what, got)
}

func oneOf(names []string) string {
	return "one of " + brief(strings.Join(names[:min(len(names), 150)], ", "))
}

func unknownField(name string, known []string) error {
	advice := "remove it"
	if nearest := typo.Nearest(brief(name), known, 2); nearest != "" {
		advice = "did you mean " + nearest + "?"
	}
	return inField(name, errors.New("the schema has no such field; "+advice))
}
