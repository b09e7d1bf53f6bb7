package metadata

import "context"

// Voting is an optional part of a Store whose backend runs inside some of the brokers, and needs a majority of them.
type Voting interface {
	// Voters passes the broker's roster to the store, and returns the voters as the store has last seen them. It does not
	// wait for the backend. A broker calls it regularly, and the store adds and removes voters in the background.
	Voters(ctx context.Context, roster Roster) ([]Voter, error)
}

// Roster describes the brokers of a cluster. It is zero until the cluster has admitted the calling broker.
type Roster struct {
	Cluster string
	Self    int32   // the calling broker, which may become a voter in place of an earlier voter with this ID
	Removed []int32 // the brokers that must not vote any more
	Slow    []int32 // the brokers whose disks are much slower than the others, so that their voters should not lead
}

// Voter is a broker that holds a replica of the store.
type Voter struct {
	Broker  int32
	Local   bool // it runs in the calling broker
	Joining bool // its vote does not count yet
	Running bool // it takes part in a majority now
}

// Votes describes the voters if one broker is missing.
type Votes struct {
	IsVoter bool // that broker has a vote
	Others  int  // number of other votes
	Running int  // number of other votes whose voters are running
}

// CountVotes counts the votes beside that of a broker.
func CountVotes(voters []Voter, broker int32) (v Votes) {
	for _, one := range voters {
		switch {
		case one.Joining:
		case one.Broker == broker:
			v.IsVoter = true
		case one.Running:
			v.Others++
			v.Running++
		default:
			v.Others++
		}
	}
	return v
}

// KeepsMajority reports whether the other voters have a majority while the broker is stopped.
func (v Votes) KeepsMajority() bool {
	if v.IsVoter {
		return 2*v.Running > v.Others+1
	}
	return v.AllowsRemoval()
}

// AllowsRemoval reports whether the other voters have a majority after the broker has been removed.
func (v Votes) AllowsRemoval() bool { return 2*v.Running > v.Others }
