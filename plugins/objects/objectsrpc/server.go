package objectsrpc

import (
	"context"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/objects/internal/body"
	objectspb "github.com/trunkline-mq/trunkline/protocol/pluginpb/objects/v1"
)

// callsMax bounds the buffers of a plugin, and its threads while a file system hangs. Further calls wait.
const callsMax = 128

// Register serves a store.
func Register(s grpc.ServiceRegistrar, store objects.Store) {
	objectspb.RegisterObjectsServer(s, &server{store: store, calls: semaphore.NewWeighted(callsMax)})
}

type server struct {
	objectspb.UnimplementedObjectsServer
	store objects.Store
	calls *semaphore.Weighted
}

// run returns the status of a call.
func (s *server) run(ctx context.Context, call func() error) error {
	if err := s.calls.Acquire(ctx, 1); err != nil {
		return toStatus(ctx, err)
	}
	defer s.calls.Release(1)
	return toStatus(ctx, call())
}

func (s *server) Put(ctx context.Context, r *objectspb.PutRequest) (*objectspb.PutResponse, error) {
	answer := new(objectspb.PutResponse)
	return answer, s.run(ctx, func() error {
		conn, err := connect(ctx, r.GetTransfer())
		if err != nil {
			return err
		}
		upload := objects.Upload{
			Key: r.GetKey(), Body: body.NewReader(ctx, conn, r.GetSize()), Size: r.GetSize(),
			If: objects.Condition{Absent: r.GetIfAbsent(), Version: objects.Version(r.GetIfVersion())},
		}
		copy(upload.MD5[:], r.GetMd5())
		version, err := s.store.Put(ctx, upload)
		answer.Version = string(version)
		return err
	})
}

func (s *server) Get(r *objectspb.GetRequest, stream objectspb.Objects_GetServer) error {
	ctx := stream.Context()
	return s.run(ctx, func() error {
		content, info, err := s.store.Get(ctx, r.GetKey(), r.GetOffset(), r.GetLength())
		if err != nil {
			return err
		}
		defer func() { _ = content.Close() }() // only read
		conn, err := connect(ctx, r.GetTransfer())
		if err != nil {
			return err
		}
		if err := stream.Send(toInfo(info)); err != nil {
			return err
		}
		_, err = body.NewReader(ctx, content, info.BodySize(r.GetOffset(), r.GetLength())).WriteTo(conn)
		return err
	})
}

func (s *server) List(ctx context.Context, r *objectspb.ListRequest) (*objectspb.ListResponse, error) {
	answer := new(objectspb.ListResponse)
	return answer, s.run(ctx, func() error {
		page, err := s.store.List(ctx, r.GetPrefix(), r.GetAfter(), int(r.GetLimit()))
		for _, info := range page {
			answer.Objects = append(answer.Objects, toInfo(info))
		}
		return err
	})
}

func (s *server) Delete(ctx context.Context, r *objectspb.DeleteRequest) (*objectspb.DeleteResponse, error) {
	return new(objectspb.DeleteResponse), s.run(ctx, func() error { return s.store.Delete(ctx, r.GetKey()) })
}

func toInfo(info objects.Info) *objectspb.Info {
	m := &objectspb.Info{Key: info.Key, Size: info.Size, Version: string(info.Version)}
	if !info.Modified.IsZero() {
		m.ModifiedUnixNanos = info.Modified.UnixNano()
	}
	return m
}
