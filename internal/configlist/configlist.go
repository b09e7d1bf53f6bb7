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

	"github.com/trunkline-mq/trunkline/internal/typo"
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
		err := decode(item, reflect.ValueOf(c).Elem())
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

// decode stores a decoded value in a field of a configuration.
func decode(value any, into reflect.Value) error {
	switch into.Kind() {
	case reflect.Struct:
		return decodeGroup(value, into)
	case reflect.Pointer:
		if _, isBool := value.(bool); isBool && into.Type().Elem().Kind() != reflect.Bool {
			return errors.New("is not a mapping of options; write {} for the defaults, or leave it out")
		}
		into.Set(reflect.New(into.Type().Elem()))
		return decode(value, into.Elem())
	case reflect.Slice:
		items, ok := value.([]any)
		if _, isLenient := into.Addr().Interface().(json.Unmarshaler); isLenient && !ok { // such a list takes one item without brackets
			into.Set(reflect.MakeSlice(into.Type(), 1, 1))
			return decode(value, into.Index(0))
		}
		if !ok && into.Type().Elem().Kind() == reflect.String {
			return errors.New(`is not a list; write ["first", "second"]`)
		}
		if !ok {
			return fmt.Errorf("is not a list; write [{…}], or begin each entry with \"- \"")
		}
		into.Set(reflect.MakeSlice(into.Type(), len(items), len(items)))
		for i, item := range items {
			if err := decode(item, into.Index(i)); err != nil {
				return Within(err, strconv.Itoa(i+1)+":", strconv.Itoa(i+1))
			}
		}
	case reflect.Bool:
		b, ok := value.(bool)
		if !ok {
			return fmt.Errorf("is neither true nor false")
		}
		into.SetBool(b)
	case reflect.String:
		switch v := value.(type) {
		case string:
			into.SetString(v)
		case nil:
			return fmt.Errorf("has no value")
		default: // the value may be a password, so it is not repeated
			return fmt.Errorf("is not a text in YAML; write it in quotes")
		}
	}
	return nil
}

func decodeGroup(value any, into reflect.Value) error {
	group, ok := value.(map[string]any)
	if !ok {
		return fmt.Errorf("is not a mapping of options")
	}
	fields := map[string]int{}
	for i := range into.NumField() {
		name, _, _ := strings.Cut(into.Type().Field(i).Tag.Get("json"), ",")
		fields[name] = i
	}
	known := slices.Sorted(maps.Keys(fields))
	for _, key := range slices.Sorted(maps.Keys(group)) {
		i, ok := fields[strings.ToLower(key)]
		name, _, _ := strings.Cut(strings.ToLower(key), ":")
		if !ok && group[key] == nil && !slices.Contains(known, name) { // it may be the rest of a password
			return &PathError{[]string{key}, errors.New("unknown option without a value; remove it, or write a text with a comma in quotes")}
		}
		if !ok {
			hint := "there are " + strings.Join(known, ", ")
			if near := typo.Nearest(strings.ToLower(key), known, max(len(key)/3, 1)); near != "" {
				hint = "did you mean " + near + "?"
			}
			return &PathError{[]string{key}, fmt.Errorf("unknown option %.64s; %s", shownKey(key), hint)}
		}
		if err := decode(group[key], into.Field(i)); err != nil {
			return Within(err, strings.ToLower(key), key)
		}
	}
	return nil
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
