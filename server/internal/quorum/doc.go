// Package quorum is the metadata plugin with which brokers form a cluster without a second service. Some brokers, the
// voters, each run a member of one etcd cluster, the quorum. All brokers use the quorum through package etcd.
//
//	broker ──gRPC──▶ plugin ──Unix sockets──▶ member (package etcdserver)
//	                   ▲
//	                   └──TLS, through the brokers' client ports──▶ the plugins of other brokers
//
// The member is a child process of the plugin, because etcd exits when a write fails. The broker then continues through
// the other members.
//
// # Addresses
//
// etcd never sees a network address, so all addresses can change. Each member has a random name, and reaches another
// member at a Unix socket with that member's name. The plugins carry these connections (tunnel.go) over a mesh, in which
// they also exchange their status (mesh.go). The TLS key is derived from the cluster secret (keys.go).
//
// # Membership
//
// One voter founds the quorum alone, and only if no existing data can be affected (found.go). Every other broker starts
// as a client. It asks for a vote only after the cluster has admitted its data directory, so a broker that is rejected
// never takes a vote away. The plugin beside etcd's leader makes all membership changes, one at a time (leader.go).
//
// A member that has lost its files, or that keeps crashing, returns under a new name. It can therefore not vote twice
// in one term. The same applies to files from a backup, unless a majority needs them (copied.go), and to a
// database that differs from those of a majority (audit.go).
//
// # Recovery
//
// If a majority is lost, a recovery founds an empty quorum of a later generation, which the brokers fill from their
// copies of the metadata. A new quorum is provisional until a broker has been admitted through it. The previous files
// are kept until then, so that the operator can abandon the recovery. A starting broker uses the latest confirmed
// quorum among the listed voters. An admitted broker never changes its quorum, because a later quorum may belong to a
// restored copy of the cluster. If a recovery has given it up, the broker itself finds that out (package cluster).
package quorum
