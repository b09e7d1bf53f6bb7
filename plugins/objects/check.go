package objects

import (
	"errors"
	"fmt"
	"strings"
)

// CheckKey returns an error unless key has the form that Store describes.
func CheckKey(key string) error {
	for name := range strings.SplitSeq(key, "/") {
		if name == "" || name[0] == '.' || strings.ContainsFunc(name, isForeign) {
			return fmt.Errorf("%.200q is not a key: use names of letters, digits, '.', '_' and '-', joined by '/', and begin none with '.'", key)
		}
	}
	return nil
}

func isForeign(r rune) bool {
	isLetter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
	return !isLetter && !strings.ContainsRune("0123456789._-", r)
}

// Check returns an error for an upload that the contract does not allow.
func (u Upload) Check() error {
	if u.Size < 0 {
		return fmt.Errorf("the size %d is negative", u.Size)
	}
	if u.If.Absent && u.If.Version != "" {
		return errors.New("a write has at most one condition")
	}
	return CheckKey(u.Key)
}

// CheckGet returns an error for arguments of Get that the contract does not allow.
func CheckGet(key string, from, length int64) error {
	if from < 0 || length <= 0 && length != ToEnd {
		return fmt.Errorf("%d bytes from %d are no range", length, from)
	}
	return CheckKey(key)
}

// CheckList returns an error for arguments of List that the contract does not allow.
func CheckList(prefix string, limit int) error {
	if limit < 1 || limit > ListMax {
		return fmt.Errorf("the limit %d is not between 1 and %d", limit, ListMax)
	}
	if CheckKey(prefix+"a") != nil {
		return fmt.Errorf("no key can begin with %.200q", prefix)
	}
	return nil
}

// Holds reports whether a write may replace the current version, which is empty if the key has no object.
func (c Condition) Holds(current Version) bool {
	return c == Condition{} || c.Version == current
}

// BodySize returns the number of bytes that a Get of this object returns.
func (i Info) BodySize(from, length int64) int64 {
	rest := max(0, i.Size-from)
	if length == ToEnd {
		return rest
	}
	return min(rest, length)
}
