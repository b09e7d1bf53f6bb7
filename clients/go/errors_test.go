package trunkline

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestServerErrorExposesPropertiesOfItsCode(t *testing.T) {
	for _, row := range errcode.Table {
		e := &ServerError{Code: row.Code, Text: "it happened; while so; do that"}
		advice, _ := row.Code.Advice()
		if e.Cause() != advice.Cause || e.Fix() != advice.Fix || e.Cause() == "" || e.Fix() == "" {
			t.Errorf("%s: cause %q, fix %q", row.Code, e.Cause(), e.Fix())
		}
		if e.Retriable() != row.Retriable || e.OutcomeUnknown() != (row.Outcome == errcode.Unknown) || errors.Is(e, ErrOutcomeUnknown) != e.OutcomeUnknown() {
			t.Errorf("%s: retriable %v, outcome unknown %v", row.Code, e.Retriable(), e.OutcomeUnknown())
		}
		if e.What() != "it happened; while so" || e.Hint() != "do that" {
			t.Errorf("%s: %q and %q", row.Code, e.What(), e.Hint())
		}
		if text := fmt.Errorf("get t: %w", e).Error(); text != "get t: "+string(row.Code)+": "+e.Text || strings.Contains(text, "\n") {
			t.Errorf("it says %q", text)
		}
	}
}

func TestServerErrorWithUnknownCodeHasUnknownOutcome(t *testing.T) {
	e := &ServerError{Code: "FROM_LATER", Text: "it happened"}
	if e.What() != "it happened" || e.Hint() != "" || e.Cause() != "" || e.Fix() != "" || e.Retriable() {
		t.Errorf("%+v: %q %q %q %q", e, e.What(), e.Hint(), e.Cause(), e.Fix())
	}
	if !e.OutcomeUnknown() || !errors.Is(fmt.Errorf("publish: %w", e), ErrOutcomeUnknown) {
		t.Error("the record counts as certainly not written")
	}
}

func TestServerErrorWithoutTextGetsDefaultAdvice(t *testing.T) {
	for _, row := range errcode.Table {
		e := coded(row.Code, "topic t")
		if e.Code != row.Code || e.What() != "topic t: "+row.Text || len(e.Hint()) < 10 || strings.Contains(e.Hint(), ";") {
			t.Errorf("%s: %q, %q", row.Code, e.What(), e.Hint())
		}
	}
	if e := coded("FROM_LATER", "topic t"); e.Text != "topic t" {
		t.Error(e)
	}
}

func TestServerErrorMatchesTheKindOfItsCode(t *testing.T) {
	for code, kind := range map[errcode.Code]error{
		errcode.UnknownGroup: ErrNotFound, errcode.GroupExists: ErrExists, errcode.GroupActive: ErrGroupActive, errcode.StaleGeneration: ErrNotOwner,
	} {
		if err := fmt.Errorf("delete group g: %w", &ServerError{Code: code}); !errors.Is(err, kind) {
			t.Errorf("%s does not match %q", code, kind)
		}
	}
}
