// Package objects is the contract of the plugins that keep the old records of tiered topics, for example in S3.
//
// A store has no state of its own: all brokers of a cluster use the same objects at the same time, each through its own
// process. The server decides what to upload and to delete, and retries failed calls.
package objects

import (
	"context"
	"crypto/md5"
	"errors"
	"io"
	"time"
)

// A call that returns one of these errors has changed nothing. After any other error, its outcome is unknown, and a Put or
// Delete may still take effect later.
var (
	ErrMissing  = errors.New("no such object") // not for a missing bucket
	ErrConflict = errors.New("the condition of the write does not hold")
	ErrDenied   = errors.New("the object store refuses the request") // wrong credentials, permissions or bucket
	ErrFull     = errors.New("the object store is full")             // only for Put; Delete must still work
	ErrArchived = errors.New("the object is archived")               // only for Get, until an operator restores the object
)

// ToEnd as the length of a Get selects the rest of the object.
const ToEnd = -1

// ListMax is the highest limit of a List.
const ListMax = 1000

// Version identifies the content of an object. It is not empty, and different content has a different version.
type Version string

// Condition says when a Put may take effect. The zero value allows it always. At most one field is set.
//
// A store may ignore Version if the key has no object, as MinIO does. The server therefore replaces the manifest of a
// deleted partition by a marker.
type Condition struct {
	Absent  bool    // only if the key has no object
	Version Version // only if the key's object has this version
}

// Upload is the argument of Put.
type Upload struct {
	Key  string
	Body io.Reader // has exactly Size bytes, and is not read after Put returns
	Size int64
	MD5  [md5.Size]byte // the store refuses a body with another sum
	If   Condition
}

// Info describes a stored object.
type Info struct {
	Key      string
	Size     int64     // of the whole object
	Version  Version   // List may leave it empty
	Modified time.Time // by the store's clock
}

// Store is a set of objects. Its methods are called concurrently, and return when ctx ends.
//
// A key is names of letters, digits, '.', '_' and '-', joined by '/'. No name begins with '.', and no key is a folder of
// another one. Every call sees the effects of all calls that have returned, also of those in other processes.
type Store interface {
	// Put stores a whole object durably, or nothing. The check of the condition and the write are one atomic step.
	Put(ctx context.Context, upload Upload) (Version, error)
	// Get returns the bytes [from, from+length) of one version of an object, or fewer if the object ends earlier. length
	// is positive or ToEnd. The body can be read until ctx ends, and the caller closes it.
	Get(ctx context.Context, key string, from, length int64) (io.ReadCloser, Info, error)
	// List returns up to limit objects whose keys begin with prefix and are greater than after, in the byte order of their
	// keys. It returns fewer only if there are no more. Some services sort the folder "a" before the keys "a-1" and "a.1",
	// so callers avoid such neighbours.
	List(ctx context.Context, prefix, after string, limit int) ([]Info, error)
	// Delete removes an object. A missing object is no error.
	Delete(ctx context.Context, key string) error
}
