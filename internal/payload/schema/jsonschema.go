package schema

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
)

const (
	baseURL    = "registry:///"
	rootURL    = baseURL + "-"
	negatedURL = baseURL + "-not"

	// locationBytesMax limits the sum of the JSON pointers of all subschemas, which the compiler stores and compares.
	locationBytesMax = 2 << 20
)

// A jsonCodec is compiled only for an encoder, because a payload is readable without its schema.
type jsonCodec []source

func (jsonCodec) decode(j *job, payload []byte) (_ string, err error) {
	const scratchFactor = 5 // json.Compact first writes into a buffer of its own, which grows in small steps
	if j.grow(len(payload)) && j.charge(scratchFactor*len(payload)) {
		j.out, err = appendCompact(j.out, payload)
	}
	return "", err
}

func (jsonCodec) memory() int { return 0 }

func (c jsonCodec) encoder(j *job, _ string) (encodeFunc, string, error) {
	encode, err := c.compile(j)
	return encode, "", err
}

func (c jsonCodec) compile(j *job) (encodeFunc, error) {
	v := &validator{job: j}
	loader := &jsonLoader{job: j, sources: c}
	compiler := jsonschema.NewCompiler()
	compiler.DefaultDraft(jsonschema.Draft7)
	compiler.UseLoader(loader)
	compiler.UseRegexpEngine(v.compilePattern)
	var err error
	if v.root, err = compiler.Compile(rootURL); err == nil {
		v.negated, err = compiler.Compile(negatedURL)
	}
	if err != nil {
		return nil, unusable(cmp.Or(loader.err, err))
	}
	seen := map[*jsonschema.Schema]bool{}
	v.instrument(v.root, seen)
	for i := 0; i < len(loader.anchors) && j.err == nil; i++ {
		anchor, _ := compiler.Compile(loader.anchors[i]) // fails only for an object that validation cannot reach
		v.instrument(anchor, seen)
		j.checkTime()
	}
	return v.encode, nil
}

// jsonLoader gives the compiler the registered references, and nothing from the network or from files.
type jsonLoader struct {
	job           *job
	sources       []source
	err           error
	subschemas    int
	locationBytes int
	anchors       []string // locations of dynamic anchors, which no exported field of a schema leads to
}

// Load implements jsonschema.URLLoader.
func (l *jsonLoader) Load(location string) (any, error) {
	if location == negatedURL {
		return map[string]any{"not": map[string]any{"$ref": rootURL}}, nil
	}
	var v value
	v, l.err = l.find(location)
	if l.err == nil {
		l.err = l.measure(v, location+"#")
	}
	if l.err != nil {
		return nil, l.err
	}
	return l.job.tree(v), l.job.err
}

// find selects the longest name that the location ends with, because the compiler has resolved the name against an $id.
// If no name matches, it selects a reference by its own $id.
func (l *jsonLoader) find(location string) (value, error) {
	if location == rootURL {
		return l.job.parse([]byte(l.sources[len(l.sources)-1].Text))
	}
	unescaped, _ := url.PathUnescape(location)
	var best source
	for _, s := range l.sources {
		name := strings.TrimSuffix(s.Name, "#")
		if len(s.Name) > len(best.Name) && (name == location || strings.HasSuffix(unescaped, path.Clean("/"+name))) {
			best = s
		}
	}
	for _, s := range l.sources {
		var head struct {
			ID string `json:"$id"`
		}
		if best.Text == "" && json.Unmarshal([]byte(s.Text), &head) == nil && strings.TrimSuffix(head.ID, "#") == location {
			best = s
		}
	}
	if best.Text == "" {
		return "", fmt.Errorf("%q is not among the registered references", strings.TrimPrefix(location, baseURL))
	}
	return l.job.parse([]byte(best.Text))
}

// measure enforces limits in advance, because the compiler takes quadratic time and cannot be interrupted.
func (l *jsonLoader) measure(v value, location string) (err error) {
	if v.kind() == kindNumber {
		_, _, err = splitNumber(string(v))
	}
	if v.kind() == kindObject || v.kind() == kindBool {
		l.subschemas++
	}
	l.locationBytes += len(location)
	if l.subschemas > SubschemasMax || l.locationBytes > locationBytesMax {
		return fmt.Errorf("it exceeds the limit of %d subschemas, or of %d MiB for their paths", SubschemasMax, locationBytesMax>>20)
	}
	switch v.kind() {
	case kindArray:
		for i, item := range v.items() {
			if err := l.measure(item, location+"/"+strconv.Itoa(i)); err != nil {
				return err
			}
		}
	case kindObject:
		for name, member := range v.members() {
			if name == "$dynamicAnchor" {
				l.anchors = append(l.anchors, location)
			}
			token := url.PathEscape(strings.ReplaceAll(strings.ReplaceAll(name, "~", "~0"), "/", "~1"))
			if err := l.measure(member, location+"/"+token); err != nil {
				return err
			}
		}
	}
	return err
}

// tree returns a value in the form that the validator needs. The result is incomplete if the job has failed.
func (j *job) tree(v value) any {
	const mapBytes, mapMemberBytes, sliceBytes = 336, 80, 24
	if j.stepOver(len(v)) != nil {
		return nil
	}
	switch v.kind() {
	case kindObject:
		if v == "{}" {
			return map[string]any(nil)
		}
		if count := v.count(); j.charge(max(mapBytes, mapMemberBytes*count)) {
			object := make(map[string]any, count)
			for name, member := range v.members() {
				object[name] = j.tree(member)
			}
			return object
		}
	case kindArray:
		if count := v.count(); j.charge(sliceBytes + valueBytes*count) {
			array := make([]any, count)
			for i, item := range v.items() {
				array[i] = j.tree(item)
			}
			return array
		}
	case kindString:
		j.charge(valueBytes)
		return v.text()
	case kindNumber:
		j.charge(valueBytes)
		return json.Number(v)
	case kindBool:
		return v == "true"
	}
	return nil
}

// deepestCause returns the most specific error. Among alternatives, a wrong type says the least about the user's intent.
func deepestCause(e *jsonschema.ValidationError) *jsonschema.ValidationError {
	if _, isName := e.ErrorKind.(*kind.PropertyNames); isName || len(e.Causes) == 0 {
		return e
	}
	score := func(e *jsonschema.ValidationError) int {
		switch e.ErrorKind.(type) {
		case *kind.Type:
			return 3 * len(e.InstanceLocation)
		case *kind.AdditionalProperties:
			return 3*len(e.InstanceLocation) + 2
		}
		return 3*len(e.InstanceLocation) + 1
	}
	best := deepestCause(e.Causes[0])
	for _, cause := range e.Causes[1:] {
		cause = deepestCause(cause)
		if cmp.Or(score(best)-score(cause), slices.Compare(cause.InstanceLocation, best.InstanceLocation)) < 0 {
			best = cause
		}
	}
	return best
}

// explain returns one cause of a failed validation, with the path of its field.
func explain(failure *jsonschema.ValidationError) (err error) {
	cause := deepestCause(failure)
	switch k := cause.ErrorKind.(type) {
	case *kind.Required:
		err = inField(k.Missing[0], errMissing)
	case *kind.AdditionalProperties:
		err = unknownField(slices.Min(k.Properties), nil)
	case *kind.FalseSchema, *kind.Not:
		err = errors.New("the schema forbids this value")
	case *kind.Type:
		err = fmt.Errorf("expected %s, but got %s", strings.Join(k.Want, " or "), k.Got)
	case *kind.Format: // the validator's hook
		err = k.Err
	case *kind.Pattern:
		err = fmt.Errorf("expected a string that matches %s", brief(k.Want))
	default:
		text := (&jsonschema.ValidationError{ErrorKind: k}).Error()
		err = errors.New(brief(strings.TrimPrefix(text, "at '': ")))
	}
	for _, token := range slices.Backward(cause.InstanceLocation) {
		if index, errIndex := strconv.Atoi(token); errIndex == nil && strconv.Itoa(index) == token {
			err = inItem(index, err)
		} else {
			err = inField(token, err)
		}
	}
	return err
}
