package sdk

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/auth/authrpc"
	"github.com/trunkline-mq/trunkline/plugins/bridge/bridgerpc"
	"github.com/trunkline-mq/trunkline/plugins/internal/handshake"
	"github.com/trunkline-mq/trunkline/plugins/metadata/metadatarpc"
	"github.com/trunkline-mq/trunkline/plugins/objects/objectsrpc"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagerpc"
)

// lendFd is where a storage plugin finds the socket over which it lends descriptors: the first the host hands down.
const lendFd = 3

// served is an implementation with its way onto a server and its end.
type served struct {
	impl     any
	register func(*grpc.Server)
	release  func() error // closes what was opened to serve it
	// ending is called when the host asks the process to end, before open calls are cancelled. It may be nil.
	ending func(ctx context.Context)
}

// prepare picks p's implementation. The caller calls release in the end.
func (p Plugin) prepare() (*served, error) {
	given := 0
	for _, v := range []any{p.Storage, p.Metadata, p.Partitioner, p.Bridge, p.Objects, p.Auth} {
		if v != nil {
			given++
		}
	}
	if p.Name == "" || given != 1 {
		return nil, fmt.Errorf("plugin of kind %q, name %q must have a name and exactly one implementation", p.Kind, p.Name)
	}
	nothing := func() error { return nil }
	switch {
	case p.Kind == KindMetadata && p.Metadata != nil:
		offer := &served{impl: p.Metadata, release: nothing}
		offer.register = func(s *grpc.Server) { offer.ending = metadatarpc.RegisterSuccessors(s, p.Metadata) }
		return offer, nil
	case p.Kind == KindPartitioner && p.Partitioner != nil:
		register := func(s *grpc.Server) { partitionerrpc.Register(s, p.Partitioner) }
		return &served{impl: p.Partitioner, register: register, release: nothing}, nil
	case p.Kind == KindBridge && p.Bridge != nil:
		register := func(s *grpc.Server) { bridgerpc.Register(s, p.Bridge) }
		return &served{impl: p.Bridge, register: register, release: nothing}, nil
	case p.Kind == KindObjects && p.Objects != nil:
		register := func(s *grpc.Server) { objectsrpc.Register(s, p.Objects) }
		return &served{impl: p.Objects, register: register, release: nothing}, nil
	case p.Kind == KindAuth && p.Auth != nil:
		register := func(s *grpc.Server) { authrpc.Register(s, p.Auth) }
		return &served{impl: p.Auth, register: register, release: nothing}, nil
	case p.Kind == KindStorage && p.Storage != nil:
		sock, err := storagerpc.SocketFromFd(lendFd)
		if err != nil {
			return nil, fmt.Errorf("socket for lending, descriptor %d: %w", lendFd, err)
		}
		register := func(s *grpc.Server) { storagerpc.Register(s, p.Storage, sock) }
		return &served{impl: p.Storage, register: register, release: sock.Close}, nil
	}
	return nil, fmt.Errorf("plugin %s has no implementation of its kind %q", p.Name, p.Kind)
}

// announceEnd calls ending before the request that ends the process is handled.
func (s *served) announceEnd(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if info.FullMethod == handshake.ShutdownMethod && s.ending != nil {
		s.ending(ctx)
	}
	return handler(ctx, req)
}

// finish lets the implementation end in order. A storage.Plugin has a Close of another meaning, hence Stop.
func (s *served) finish() error {
	switch impl := s.impl.(type) {
	case interface{ Close() error }:
		return impl.Close()
	case interface{ Stop() error }:
		return impl.Stop()
	}
	return nil
}
