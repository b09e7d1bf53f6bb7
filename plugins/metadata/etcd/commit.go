package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// Commit applies t as one transaction of etcd.
//
// etcd's conditions have no "or", but a put may be permitted in two states of its key. So the first attempt assumes the
// usual one. An attempt that fails reads the keys instead, which shows the conflict or the states for the next attempt.
func (s *Store) Commit(ctx context.Context, t metadata.Txn) (metadata.Revision, error) {
	if err := errors.Join(t.Check(), ctx.Err()); err != nil {
		return 0, err
	}
	if t.Operations() > s.opt.OperationsMax {
		return 0, fmt.Errorf("%w: %d operations, and etcd takes %d; raise its --max-txn-ops, and etcd.max_txn_ops",
			metadata.ErrTooLarge, t.Operations(), s.opt.OperationsMax)
	}
	var seen map[string]metadata.Entry // by the last attempt; nil before the first
	var revision metadata.Revision
	err := s.link.do(ctx, func(ctx context.Context, m *member) error {
		for ctx.Err() == nil {
			conditions, reads := s.conditions(t, seen)
			resp, err := m.kv.Txn(ctx).If(conditions...).Then(s.writes(t)...).Else(reads...).Commit()
			if err != nil {
				return s.outcome(m, err)
			}
			if revision = metadata.Revision(resp.Header.GetRevision()); resp.Succeeded {
				return nil
			}
			seen = make(map[string]metadata.Entry, len(reads))
			for _, r := range resp.Responses {
				for _, kv := range r.GetResponseRange().GetKvs() {
					e := s.entry(kv)
					seen[e.Key] = e
				}
			}
			if key := conflict(t, seen); key != "" {
				return final{&metadata.ConflictError{Key: key}}
			}
		}
		return ctx.Err()
	})
	if err != nil {
		return 0, err
	}
	return revision, nil
}

// conditions returns at most one condition for each guard and put, and a read of each of their keys.
func (s *Store) conditions(t metadata.Txn, seen map[string]metadata.Entry) (conditions []clientv3.Cmp, reads []clientv3.Op) {
	guards := make(map[string]metadata.Version, len(t.Guards))
	for _, g := range t.Guards {
		guards[g.Key] = g.Version
		conditions = append(conditions, clientv3.Compare(clientv3.Version(s.keys+g.Key), "=", int64(g.Version)))
		reads = append(reads, clientv3.OpGet(s.keys+g.Key))
	}
	for _, p := range t.Puts {
		key := s.keys + p.Key
		version, guarded := guards[p.Key]
		if !guarded {
			reads = append(reads, clientv3.OpGet(key))
		}
		owner := cmp.Or(p.From, p.Session) // for etcd, a missing key has the lease 0
		e, exists := seen[p.Key]
		if exists {
			owner = e.Session
		}
		switch {
		case guarded && version == metadata.Absent && p.From == metadata.NoSession:
		case seen != nil && !exists && owner != metadata.NoSession:
			conditions = append(conditions, clientv3.Compare(clientv3.Version(key), "=", 0))
		default:
			conditions = append(conditions, clientv3.Compare(clientv3.LeaseValue(key), "=", int64(owner)))
		}
	}
	return conditions, reads
}

func (s *Store) writes(t metadata.Txn) (ops []clientv3.Op) {
	for _, p := range t.Puts {
		ops = append(ops, clientv3.OpPut(s.keys+p.Key, string(p.Value), clientv3.WithLease(clientv3.LeaseID(p.Session))))
	}
	for _, key := range t.Deletes {
		ops = append(ops, clientv3.OpDelete(s.keys+key))
	}
	if len(ops) == 0 { // guards alone decide about safety, so they pass through etcd's log like a write
		ops = append(ops, clientv3.OpDelete(s.opt.Prefix+"/none"))
	}
	return ops
}

// conflict returns the first key whose state forbids t, or "".
func conflict(t metadata.Txn, seen map[string]metadata.Entry) string {
	for _, g := range t.Guards {
		if seen[g.Key].Version != g.Version {
			return g.Key
		}
	}
	for _, p := range t.Puts {
		if !p.Permits(seen[p.Key]) {
			return p.Key
		}
	}
	return ""
}

// outcome makes the error of a transaction final and unknown, unless etcd has certainly not applied it.
func (s *Store) outcome(m *member, err error) error {
	switch {
	case is(err, rpctypes.ErrNoSpace): // the transaction that reaches the quota is applied, and gets this error too
		if s.opt.Transport == nil {
			return final{fmt.Errorf("%w: etcd at %s: %w", metadata.ErrUnknown, m.address, errFull)}
		}
	case s.link.refusal(err) != nil,
		is(err, rpctypes.ErrNoLeader, rpctypes.ErrTooManyRequests, rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision, rpctypes.ErrUserEmpty):
		return err
	}
	return final{fmt.Errorf("%w: %s", metadata.ErrUnknown, s.opt.explain(err, m.address))}
}
