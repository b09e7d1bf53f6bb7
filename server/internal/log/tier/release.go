package tier

import (
	"cmp"
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// Release notes in the manifest that the bucket has all records. The caller has ended the writes and closed the last
// segment. It fails until that segment is uploaded.
func (l *Log) Release(ctx context.Context, imports map[int64]sequence.Position) error {
	v, err := l.loaded()
	if err != nil {
		return err
	}
	end := l.files.End()
	if v.End < end {
		return cmp.Or(l.Problem(), fmt.Errorf("%d offsets wait for their upload", end-v.End))
	}
	if err := l.verify(ctx, end); err != nil { // the local segments are the last other copy
		return err
	}
	_, err = l.commit(ctx, func(m manifest.Manifest) (manifest.Manifest, error) { return m.Release(end, imports) })
	return err
}

// OwnUploadedEnd returns the end of the records that this cluster has uploaded, or 0 if that is unknown. After a takeover by
// another cluster, the later local records exist nowhere else.
func (l *Log) OwnUploadedEnd() record.Offset {
	m := l.Manifest()
	switch {
	case m == nil:
		return 0
	case m.Owner != l.identity.Owner:
		return m.Inherited
	}
	return m.End
}
