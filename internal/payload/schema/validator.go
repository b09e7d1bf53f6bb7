package schema

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"regexp/syntax"
	"runtime"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
)

const (
	// The library may keep an error for each subschema that it applies to a value. Below a "not", the errors are blank.
	blankErrorBytes    = 96
	detailedErrorBytes = 224

	framesMax        = 30 * DepthMax
	instructionBytes = 256 // memory to compile one instruction of a regular expression
)

// A validator applies the limits of a job to the JSON Schema library, which has no limits of its own. It replaces the
// check of "format" in each subschema with a hook.
type validator struct {
	root, negated *jsonschema.Schema

	mu         iolock.Mutex // serialises validations, which may wait for memory, and guards the fields below
	job        *job
	errorBytes int
}

func (v *validator) encode(j *job, text value) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	j.restartClock()
	v.job = j
	defer func() { v.job = nil }()
	tree := j.tree(text)
	before := j.used
	v.errorBytes = blankErrorBytes
	if v.negated.Validate(tree) != nil {
		if text.kind() == kindObject || text.kind() == kindArray || escapable.MatchString(string(text)) {
			j.doubt = doubtJSON
		}
		j.print(string(text))
		return nil
	}
	j.release(j.used - before)
	_, depth := scan(text)
	v.errorBytes = detailedErrorBytes + depth*valueBytes
	if failure, ok := errors.AsType[*jsonschema.ValidationError](v.root.Validate(tree)); ok {
		return explain(failure)
	}
	return errInternal
}

// abortOnFailure panics, because that is the only way out of the library. job.run recovers.
func (v *validator) abortOnFailure() {
	if v.job.err != nil {
		panic(v.job.err)
	}
}

func (v *validator) instrument(s *jsonschema.Schema, seen map[*jsonschema.Schema]bool) {
	if s == nil || seen[s] {
		return
	}
	seen[s] = true
	same := subschemas(s.Ref, s.RecursiveRef, s.DynamicRef, s.Not, s.If, s.Then, s.Else, s.AllOf, s.AnyOf, s.OneOf)
	same = slices.AppendSeq(same, maps.Values(s.DependentSchemas))
	same = append(same, subschemas(slices.Collect(maps.Values(s.Dependencies))...)...)
	each := slices.AppendSeq(subschemas(s.PropertyNames, s.Contains), maps.Values(s.PatternProperties))
	one := subschemas(s.AdditionalProperties, s.UnevaluatedProperties, s.Items, s.AdditionalItems, s.PrefixItems, s.Items2020, s.UnevaluatedItems)
	one = slices.AppendSeq(one, maps.Values(s.Properties))
	for _, child := range slices.Concat(same, each, one) {
		v.instrument(child, seen)
	}
	if s.Enum != nil || s.Const != nil {
		// These comparisons can be slow, and would come before the hook.
		s.AllOf = append(s.AllOf, &jsonschema.Schema{Enum: s.Enum, Const: s.Const, Location: s.Location})
		s.Enum, s.Const = nil, nil
		same = append(same, nil)
	}
	// A subschema can fail before its own hook, so its parent is charged for it.
	fixed := len(same) + len(s.Required)/4 + len(s.Dependencies) + len(s.DependentRequired)
	perChild := len(each) + min(len(one), 1)
	isSet := s.UniqueItems
	s.UniqueItems = false // the library's check can take quadratic time
	s.Format = &jsonschema.Format{Validate: func(instance any) error {
		object, _ := instance.(map[string]any)
		array, _ := instance.([]any)
		v.job.charge(min(fixed+perChild*(len(object)+len(array)), MemoryBytesMax) * v.errorBytes)
		v.job.checkTime()
		v.job.steps++
		if v.job.steps%128 == 0 && runtime.Callers(framesMax, make([]uintptr, 1)) > 0 {
			v.job.fail(errDepth) // chains of references nest even if the value does not
		}
		v.abortOnFailure()
		if isSet {
			return v.checkUnique(array)
		}
		return nil
	}}
}

func (v *validator) checkUnique(array []any) error {
	const bytesPerItem = 2 * memberBytes
	v.job.charge(bytesPerItem * len(array))
	defer v.job.release(bytesPerItem * len(array))
	seen := map[[sha256.Size]byte]int{}
	for i, item := range array {
		digest := sha256.New()
		v.writeCanonical(digest, item)
		sum := [sha256.Size]byte(digest.Sum(nil))
		if first, ok := seen[sum]; ok {
			return fmt.Errorf("the items %d and %d are equal, but must be unique", first, i)
		}
		seen[sum] = i
	}
	return nil
}

// writeCanonical writes the same bytes exactly for equal values, such as 1 and 1.0.
func (v *validator) writeCanonical(w io.Writer, instance any) {
	v.job.fail(v.job.step())
	v.abortOnFailure()
	switch instance := instance.(type) {
	case map[string]any:
		fmt.Fprintf(w, "{%d;", len(instance))
		for _, name := range slices.Sorted(maps.Keys(instance)) {
			v.writeCanonical(w, name)
			v.writeCanonical(w, instance[name])
		}
	case []any:
		fmt.Fprintf(w, "[%d;", len(instance))
		for _, item := range instance {
			v.writeCanonical(w, item)
		}
	case json.Number:
		digits, exponent, _ := splitNumber(string(instance)) // checkInput has accepted it
		if digits == "" {
			exponent = 0
		}
		fmt.Fprintf(w, "%se%d;", digits, exponent)
	default:
		fmt.Fprintf(w, "%#v;", instance)
	}
}

// subschemas returns the schemas among the values of keywords.
func subschemas(keywords ...any) (all []*jsonschema.Schema) {
	for _, keyword := range keywords {
		switch k := keyword.(type) {
		case []*jsonschema.Schema:
			all = append(all, k...)
		case *jsonschema.Schema:
			if k != nil {
				all = append(all, k)
			}
		case *jsonschema.DynamicRef:
			if k != nil {
				all = append(all, k.Ref)
			}
		}
	}
	return all
}

// A pattern is a regular expression that stops at the deadline of the job.
type pattern struct {
	*regexp.Regexp
	validator *validator
}

// escapePattern also matches an escaped backslash, which does not begin another escape.
var escapePattern = regexp.MustCompile(`\\\\|\\u[[:xdigit:]]{4}`)

func (v *validator) compilePattern(text string) (jsonschema.Regexp, error) {
	text = escapePattern.ReplaceAllStringFunc(text, func(escape string) string {
		if digits, ok := strings.CutPrefix(escape, `\u`); ok {
			return `\x{` + digits + "}"
		}
		return escape
	})
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		v.job.fail(unusable(fmt.Errorf("a pattern is not in RE2 syntax: %w", err)))
	} else {
		v.job.charge(instructions(parsed) * instructionBytes)
	}
	v.job.checkTime()
	v.abortOnFailure()
	compiled, err := regexp.Compile(text)
	return pattern{compiled, v}, err
}

func instructions(re *syntax.Regexp) int {
	count := 1 + len(re.Rune)
	if re.Op == syntax.OpCharClass {
		count = 1 + len(re.Rune)/32
	}
	for _, sub := range re.Sub {
		count += instructions(sub) * max(re.Min, re.Max, 1)
	}
	return count
}

// MatchString implements jsonschema.Regexp.
func (p pattern) MatchString(text string) bool {
	defer p.validator.abortOnFailure()
	return p.MatchReader(timedReader{strings.NewReader(text), p.validator.job})
}

type timedReader struct {
	text *strings.Reader
	job  *job
}

// ReadRune ends the text early if the job has failed.
func (r timedReader) ReadRune() (rune, int, error) {
	if err := r.job.step(); err != nil {
		return 0, 0, err
	}
	return r.text.ReadRune()
}
