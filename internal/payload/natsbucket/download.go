package natsbucket

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Download passes the parts of a file from read to write, which it calls at least once. The last part is passed only if
// the size and the digest are right, so a receiver that knows the size notices each failure.
func Download(read func(from int64) (answer.FilePart, error), write func(answer.FilePart) error) error {
	part, err := read(0)
	file := part.File
	left := file.Bytes
	digest := sha256.New()
	for ; err == nil; part, err = read(part.Next) {
		digest.Write(part.Data)
		left -= int64(len(part.Data))
		switch {
		case part.File.ID != file.ID:
			return errcode.New(errcode.UnknownKey, fmt.Sprintf("the file %q was replaced while it was read", file.Name), "read it again")
		case left == 0 && matches(file.Digest, digest.Sum(nil)):
			return write(part)
		case left <= 0 || len(part.Data) == 0:
			return errcode.New(errcode.Corrupt, fmt.Sprintf("the stored parts of the file %q do not have its size and digest", file.Name),
				"read it again if it has just changed; otherwise put it again")
		}
		if err := write(part); err != nil {
			return err
		}
	}
	return err
}

// matches accepts a digest of another kind, which it cannot check.
func matches(digest string, sum []byte) bool {
	text, isKnown := strings.CutPrefix(digest, "SHA-256=")
	return !isKnown || strings.TrimRight(text, "=") == base64.RawURLEncoding.EncodeToString(sum)
}
