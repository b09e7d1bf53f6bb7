package request

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// BucketPageMax is the largest number of keys or files in one answer, and the default.
const BucketPageMax = 1000

// BucketPage selects keys or files, in the order of their names.
type BucketPage struct {
	Bucket        string
	Prefix, After string
	Limit         int // 0: BucketPageMax
}

// Requests that show buckets.
type (
	// ListBuckets asks for all buckets.
	ListBuckets struct {
		Returns[answer.Buckets]
	}
	// ListKeys asks for the keys that have a value.
	ListKeys struct {
		Returns[answer.Entries]
		BucketPage
	}
	// GetKey asks for a whole value.
	GetKey struct {
		Returns[answer.Entry]
		Bucket, Key string
		Revision    int64 // 0: the present value
	}
	// KeyHistory asks for the revisions of a key, the oldest first.
	KeyHistory struct {
		Returns[answer.Entries]
		Bucket, Key string
	}
	// ListFiles asks for the objects of a bucket.
	ListFiles struct {
		Returns[answer.Files]
		BucketPage
	}
	// ReadFile asks for a part of an object.
	ReadFile struct {
		Returns[answer.FilePart]
		Bucket, Name string
		From         int64 // 0, or the Next of the previous part
	}
)

// ParseOptionalNumber reads the value of an option. An empty text is 0.
func ParseOptionalNumber(option, text string) (int64, *errcode.Error) {
	n, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 63)
	if err != nil {
		return 0, errcode.New(errcode.BadArgs, fmt.Sprintf("%s is %q", option, errcode.Clip(text)), "write a number")
	}
	return int64(n), nil
}
