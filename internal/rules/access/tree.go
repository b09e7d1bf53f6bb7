package access

import "hash/maphash"

// tree is an immutable, ordered map from texts to users; nil is empty. A change copies one path, and shares the rest.
//
// It is a treap: a search tree by key, and a heap by the key's hash. So its depth is logarithmic, and the same keys always
// have the same shape.
type tree struct {
	key         string
	user        *User
	priority    uint64
	left, right *tree
}

var prioritySeed = maphash.MakeSeed()

// get returns the user of a key, or nil.
func (t *tree) get(key string) *User {
	for t != nil {
		switch {
		case key == t.key:
			return t.user
		case key < t.key:
			t = t.left
		default:
			t = t.right
		}
	}
	return nil
}

// with returns a tree in which a key has this user. nil removes the key.
func (t *tree) with(key string, u *User) *tree {
	below, above := t.split(key)
	if u != nil {
		below = join(below, &tree{key: key, user: u, priority: maphash.String(prioritySeed, key)})
	}
	return join(below, above)
}

func (t *tree) withChildren(left, right *tree) *tree {
	return &tree{key: t.key, user: t.user, priority: t.priority, left: left, right: right}
}

// split returns the keys below and above a key.
func (t *tree) split(key string) (below, above *tree) {
	switch {
	case t == nil:
		return nil, nil
	case key == t.key:
		return t.left, t.right
	case key < t.key:
		below, above = t.left.split(key)
		return below, t.withChildren(above, t.right)
	}
	below, above = t.right.split(key)
	return t.withChildren(t.left, below), above
}

// join is the reverse of split.
func join(below, above *tree) *tree {
	switch {
	case below == nil:
		return above
	case above == nil:
		return below
	case below.priority > above.priority:
		return below.withChildren(below.left, join(below.right, above))
	}
	return above.withChildren(join(below, above.left), above.right)
}

// first returns the user of the lowest key, or nil.
func (t *tree) first() *User {
	var u *User
	for ; t != nil; t = t.left {
		u = t.user
	}
	return u
}

// appendUsers appends the users in the order of their keys.
func (t *tree) appendUsers(all []*User) []*User {
	if t == nil {
		return all
	}
	all = t.left.appendUsers(all)
	all = append(all, t.user)
	return t.right.appendUsers(all)
}

// appendDifferences appends the keys whose users differ in two trees, in order. It skips the parts that both share.
func appendDifferences(keys []string, a, b *tree) []string {
	if a == b {
		return keys
	}
	if a == nil || b != nil && b.priority > a.priority {
		a, b = b, a
	}
	below, above := b.split(a.key)
	keys = appendDifferences(keys, a.left, below)
	if a.user != b.get(a.key) {
		keys = append(keys, a.key)
	}
	return appendDifferences(keys, a.right, above)
}
