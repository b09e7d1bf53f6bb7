package group

import "regexp"

var lockName = regexp.MustCompile(`^bridge-[\w-]+-lock-[0-9a-f]{8}$`)

// IsLock reports whether a group is the lock of a bridge or mirror. Such a group belongs to the processes of one cluster, so
// no standby copies it, and no fence stops it.
func IsLock(name string) bool { return lockName.MatchString(name) }
