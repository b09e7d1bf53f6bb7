// Package configlist decodes a list of named entries in the configuration, such as the bridges, into structs with JSON tags.
// Its errors name the entry and the option, but no value, which may be a secret.
package configlist

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/go-viper/mapstructure/v2"
)

// PathError is a fault at a place in the configuration.
type PathError struct {
	Path []string // keys, and positions in lists from 1. The last key may not exist
	Err  error
}

func (e *PathError) Error() string { return e.Err.Error() }

// Unwrap returns the fault.
func (e *PathError) Unwrap() error { return e.Err }

// Within returns a fault of the part that steps lead to. Its text begins with the name of that part. A fault that has no
// path yet begins with the key that it is about, if there is one.
func Within(err error, name string, steps ...string) error {
	if inner := new(PathError); errors.As(err, &inner) {
		steps = append(steps, inner.Path...)
	} else {
		key, _, _ := strings.Cut(err.Error(), " ")
		steps = append(steps, strings.TrimRight(key, ":,"))
	}
	return &PathError{steps, fmt.Errorf("%s %w", name, err)}
}

// Parse decodes a list of entries with unique names. check returns the name and the first fault of an entry.
func Parse[T any](value any, noun string, check func(*T) (string, error)) ([]T, error) {
	items, ok := value.([]any)
	if !ok {
		return nil, fmt.Errorf("is not a list; begin each %s with \"- name: …\"", noun)
	}
	all := make([]T, len(items))
	names := map[string]bool{}
	for i, item := range items {
		c := &all[i]
		where := strconv.Itoa(i + 1)
		if group, ok := item.(map[string]any); ok {
			if name, ok := group["name"].(string); ok {
				where = fmt.Sprintf("%.64s", name)
			}
		}
		var name string
		err := decode(item, c)
		if err == nil {
			name, err = check(c)
		}
		if err != nil {
			return nil, Within(err, where+":", strconv.Itoa(i+1))
		}
		if names[name] {
			return nil, Within(errors.New("is there twice; rename one of them"), where, strconv.Itoa(i+1), "name")
		}
		names[name] = true
	}
	return all, nil
}

// decode stores an entry in a struct. It converts no types, so a password that YAML has read as a number is refused.
func decode[T any](entry any, into *T) error {
	decoder, err := mapstructure.NewDecoder(&mapstructure.DecoderConfig{Result: into, TagName: "json", ErrorUnused: true, DecodeHook: prepare})
	if err != nil {
		return err
	}
	err = decoder.Decode(entry)
	first, ok := errors.AsType[*mapstructure.DecodeError](err)
	if !ok {
		return err
	}
	err = explain(first.Unwrap())
	place := strings.TrimPrefix(first.Name(), reflect.TypeFor[T]().String()) // such as import[0].to; the entry itself is named by its type
	steps := strings.FieldsFunc(place, func(c rune) bool { return strings.ContainsRune("[].", c) })
	for _, step := range slices.Backward(steps) {
		name := step
		if index, notIndex := strconv.Atoi(step); notIndex == nil {
			step = strconv.Itoa(index + 1)
			name = step + ":"
		}
		err = Within(err, name, step)
	}
	return err
}

// prepare is the decoder's hook. It refuses empty values, which the decoder would skip, so that "tls:" would turn TLS off.
func prepare(_, to reflect.Type, value any) (any, error) {
	group, isGroup := value.(map[string]any)
	items, isList := value.([]any)
	for _, key := range slices.Sorted(maps.Keys(group)) {
		if group[key] == nil && to.Kind() == reflect.Struct { // the key may be the rest of a password, so it is not repeated
			return nil, &PathError{[]string{key}, errors.New("has an option without a value; write key: value, and a text with a comma in quotes")}
		}
	}
	switch {
	case slices.Contains(items, nil):
		return nil, errors.New("has an empty item")
	case to.Kind() == reflect.Struct && !isGroup:
		return nil, errors.New("is not a mapping of options, such as {} or {key: value}")
	case to.Kind() == reflect.Slice && !isList && reflect.PointerTo(to).Implements(reflect.TypeFor[json.Unmarshaler]()):
		return []any{value}, nil // such a list takes one item without brackets
	}
	return value, nil
}

// explain returns the decoder's error for an operator. The decoder repeats no values, but it repeats unknown keys.
func explain(err error) error {
	if keys, ok := strings.CutPrefix(err.Error(), "has invalid keys: "); ok {
		key, _, _ := strings.Cut(keys, ", ")
		return &PathError{[]string{key}, fmt.Errorf("unknown option %.64s", shownKey(key))}
	}
	if wrong, ok := errors.AsType[*mapstructure.UnconvertibleTypeError](err); ok && wrong.Expected.Kind() == reflect.String {
		return errors.New("is not a text in YAML; write it in quotes")
	}
	return err
}

// shownKey leaves out a value that a typing error has joined to its key, because it may be a password.
func shownKey(key string) string {
	if strings.Contains(key, "@") {
		return "…"
	}
	if i := strings.IndexAny(key, ":= "); i >= 0 {
		return key[:i+1] + "…"
	}
	return key
}
