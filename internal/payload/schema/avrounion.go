package schema

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
)

// The value of a union is plain if the writer would select the same branch for it. Otherwise, it is wrapped as
// {"name of the branch": value}.

// kind returns the usual kind of a type's JSON.
func (t *avroType) kind() byte {
	switch t.base {
	case "null":
		return kindNull
	case "boolean":
		return kindBool
	case "array":
		return kindArray
	case "record", "map":
		return kindObject
	case "int", "long", "float", "double":
		if t.logical.layout == "" {
			return kindNumber
		}
	}
	return kindString
}

func (t *avroType) findSharedBranches(j *job, seen map[*avroType]bool) {
	if t == nil || seen[t] {
		return
	}
	seen[t] = true
	t.element.findSharedBranches(j, seen)
	for _, child := range t.children {
		child.findSharedBranches(j, seen)
		if t.base == "union" {
			t.shared = append(t.shared, slices.ContainsFunc(t.children, func(other *avroType) bool {
				if j.step() != nil {
					return true
				}
				if other == child || other.kind() != child.kind() {
					return false
				}
				return child.base != "record" || other.mismatches(child.names) == 0
			}))
		}
	}
}

// mismatches returns how many fields are unknown or missing in an object with the given names.
func (t *avroType) mismatches(names []string) (count int) {
	if t.base == "map" {
		return 0
	}
	for _, fallback := range t.defaults {
		if fallback == "" {
			count++
		}
	}
	for _, name := range names {
		if index, ok := t.indexes[name]; !ok {
			count++
		} else if t.defaults[index] == "" {
			count--
		}
	}
	return count
}

func (r *avroReader) readBranch(union *avroType, index int) error {
	start := len(r.out)
	if err := cmp.Or(r.read(union.children[index]), r.err); err != nil {
		return err
	}
	if r.isAmbiguous(union, index, r.out[start:]) {
		r.insert(start, []byte(`{"`+union.names[index]+`":`))
		r.print("}")
		r.wrapped = true
	}
	return nil
}

func (r *avroReader) isAmbiguous(union *avroType, index int, text []byte) bool {
	if text[0] == kindObject {
		name, rest, _ := bytes.Cut(text[2:], []byte(`":`))
		if _, isBranch := union.indexes[string(name)]; isBranch && !union.shared[index] {
			r.checkTime()
			length, _ := scan(rest)
			return length == len(rest)-1 // its only member makes the object look like a wrapper
		}
		return union.shared[index]
	}
	branch := union.children[index]
	isPlainString := branch.base == "string" && branch.logical.name == ""
	if isPlainString || !union.shared[index] && kindOf(text[0]) == branch.kind() {
		return false
	}
	if !r.charge(4 * len(text)) {
		return false
	}
	defer r.release(4 * len(text))
	end := len(r.out)
	selected, err := avroWriter{job: r.job}.encodeUnion(union, value(text))
	r.out = r.out[:end]
	return err != nil || selected != index
}

// rank orders the branches that may accept a value, from 0 to 3. It is negative if the branch cannot accept the value.
func (w avroWriter) rank(t *avroType, v value) int {
	switch {
	case w.inDefault:
		return 0
	case t.kind() == v.kind():
		// These come last, because a float loses digits, and many words happen to be valid base64.
		if t.base == "float" || t.logical.name == "" && (t.base == "bytes" || t.base == "fixed") {
			return 2
		}
		if t.base == "double" || t.kind() == kindString && t.base != "string" {
			return 1
		}
		return 0
	case v.kind() == kindString && (t.base == "float" || t.base == "double"):
		return 2
	case v.kind() == kindNumber && t.logical.name != "":
		return 3
	}
	return -1
}

// encodeUnion returns the index of the branch that it selected.
func (w avroWriter) encodeUnion(t *avroType, v value) (int, error) {
	if v.kind() == kindObject && !w.inDefault {
		index, content, err := w.objectBranch(t, v)
		if err != nil {
			return 0, err
		}
		w.writeVarint(int64(index))
		return index, w.encode(t.children[index], content)
	}
	start := len(w.out)
	var firstErr error
	for rank := range 4 {
		for i, branch := range t.children {
			if w.rank(branch, v) != rank {
				continue
			}
			w.writeVarint(int64(i))
			err := w.encode(branch, v)
			if err == nil || w.err != nil {
				return i, w.err
			}
			w.out = w.out[:start]
			w.checkTime()
			firstErr = cmp.Or(firstErr, err)
		}
	}
	return 0, cmp.Or(firstErr, expected(oneOf(t.names), v))
}

// objectBranch looks only at the names of the members, because trying each branch could take exponential time. If no
// branch fits, it returns the nearest, whose error then names a field.
func (w avroWriter) objectBranch(t *avroType, v value) (index int, content value, err error) {
	count := v.count()
	if !w.charge(count * valueBytes) {
		return 0, "", w.err
	}
	defer w.release(count * valueBytes)
	names := make([]string, 0, count)
	for name, member := range v.members() {
		if index, ok := t.indexes[name]; ok && count == 1 {
			return index, member, nil
		}
		names = append(names, name)
	}
	fewest := -1
	for i, branch := range t.children {
		if branch.kind() != kindObject || w.step() != nil {
			continue
		}
		mismatches := branch.mismatches(names)
		if mismatches == 0 && fewest == 0 {
			return 0, "", fmt.Errorf(`the object fits both %s and %s; select a type by writing {"%[1]s": {...}}`, t.names[index], branch.name)
		}
		if fewest < 0 || mismatches < fewest {
			index, fewest = i, mismatches
		}
	}
	if fewest < 0 {
		return 0, "", expected(oneOf(t.names), v)
	}
	return index, v, nil
}
