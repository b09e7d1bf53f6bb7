package service

import (
	"context"
	"fmt"
	"math"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// listedValueBytes is how much of a value a list has.
	listedValueBytes = 1 << 10
	// historyMax is the largest history that NATS clients give a bucket.
	historyMax = 64
	// bucketAnswerBytes is the size after which a page or the part of a file ends.
	bucketAnswerBytes = 128 << 10
)

func (a bucketAdmin) listBuckets(_ context.Context, _ request.ListBuckets) (answer.Buckets, *errcode.Error) {
	all := []answer.Bucket{}
	for _, t := range a.visibleTopics() {
		if b, ok := natsbucket.Of(t.Meta.Name, t.Set.Subjects); ok {
			if !a.HidesSettings(b.Topic) {
				b.History = max(t.Set.Stream.Config.PerSubject, 0)
			}
			all = append(all, b)
		}
	}
	return answer.Buckets{Buckets: all}, nil
}

func (a bucketAdmin) listKeys(ctx context.Context, r request.ListKeys) (answer.Entries, *errcode.Error) {
	all := answer.Entries{Entries: []answer.Entry{}}
	log, err := a.openBucket(ctx, natsbucket.Keys(r.Bucket))
	if err != nil {
		return all, err
	}
	defer log.close()
	all.Next, err = log.page(ctx, r.BucketPage, func(key string, at record.Offset, newest *record.Record) int {
		e := natsbucket.EntryOf(key, at, newest, listedValueBytes)
		if e.Operation != answer.OperationPut {
			return 0
		}
		all.Entries = append(all.Entries, e)
		return len(key) + min(e.Bytes, listedValueBytes)
	})
	return all, err
}

func (a bucketAdmin) getKey(ctx context.Context, r request.GetKey) (answer.Entry, *errcode.Error) {
	log, err := a.openBucket(ctx, natsbucket.Keys(r.Bucket))
	if err != nil {
		return answer.Entry{}, err
	}
	defer log.close()
	if r.Revision == 0 {
		at, found, err := log.newest(ctx, r.Key)
		if found == nil || natsbucket.Operation(found) != answer.OperationPut {
			return answer.Entry{}, log.missing(err, "key", r.Key)
		}
		return natsbucket.EntryOf(r.Key, at, found, math.MaxInt), nil
	}
	wanted := record.Offset(r.Revision - 1)
	at, found, err := log.next(ctx, natsbucket.SubjectPrefix(log.Bucket)+r.Key, wanted)
	if found == nil || at != wanted {
		return answer.Entry{}, log.missing(err, fmt.Sprintf("revision %d of the key", r.Revision), r.Key)
	}
	return natsbucket.EntryOf(r.Key, at, found, math.MaxInt), nil
}

func (a bucketAdmin) keyHistory(ctx context.Context, r request.KeyHistory) (all answer.Entries, _ *errcode.Error) {
	log, err := a.openBucket(ctx, natsbucket.Keys(r.Bucket))
	if err != nil {
		return all, err
	}
	defer log.close()
	subject := natsbucket.SubjectPrefix(log.Bucket) + r.Key
	from, err := log.nthLast(ctx, subject, historyMax)
	if err != nil {
		return all, err
	}
	for len(all.Entries) < historyMax {
		at, found, err := log.next(ctx, subject, from)
		if found == nil && len(all.Entries) == 0 {
			return all, log.missing(err, "key", r.Key)
		}
		if found == nil {
			return all, err
		}
		all.Entries = append(all.Entries, natsbucket.EntryOf(r.Key, at, found, listedValueBytes))
		from = at + 1
	}
	return all, nil
}

func (a bucketAdmin) listFiles(ctx context.Context, r request.ListFiles) (answer.Files, *errcode.Error) {
	all := answer.Files{Files: []answer.File{}}
	log, err := a.openBucket(ctx, natsbucket.Files(r.Bucket))
	if err != nil {
		return all, err
	}
	defer log.close()
	all.Next, err = log.page(ctx, r.BucketPage, func(name string, _ record.Offset, newest *record.Record) int {
		f, exists := natsbucket.FileOf(name, newest)
		if !exists {
			return 0
		}
		all.Files = append(all.Files, f)
		return len(name) + len(newest.Value)
	})
	return all, err
}

func (a bucketAdmin) readFile(ctx context.Context, r request.ReadFile) (answer.FilePart, *errcode.Error) {
	part := answer.FilePart{Next: r.From}
	log, err := a.openBucket(ctx, natsbucket.Files(r.Bucket))
	if err != nil {
		return part, err
	}
	defer log.close()
	part.File, err = log.file(ctx, r.Name)
	if err != nil {
		return part, err
	}
	for len(part.Data) < bucketAnswerBytes {
		at, chunk, err := log.next(ctx, natsbucket.ContentSubject(log.Bucket, part.File), record.Offset(part.Next))
		if chunk == nil {
			return part, err
		}
		part.Data = append(part.Data, chunk.Value...)
		part.Next = int64(at) + 1
	}
	return part, nil
}

// file returns the description of a file that has content.
func (l *bucketLog) file(ctx context.Context, name string) (answer.File, *errcode.Error) {
	_, description, err := l.newest(ctx, name)
	if description == nil {
		return answer.File{}, l.missing(err, "file", name)
	}
	f, exists := natsbucket.FileOf(name, description)
	switch {
	case !exists:
		return f, l.missing(nil, "file", name)
	case f.Error != "":
		return f, errcode.New(errcode.Corrupt, fmt.Sprintf("the file %q cannot be read: %s", errcode.Clip(name), f.Error), "put it again")
	case f.Link != "":
		return f, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is a link to %q", errcode.Clip(name), errcode.Clip(f.Link)), "read that instead")
	}
	return f, nil
}
