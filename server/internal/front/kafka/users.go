package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// scramMechanisms has the mechanisms by their numbers in requests.
var scramMechanisms = map[int8]string{1: access.ScramSHA256, 2: access.ScramSHA512}

// Causes of errors for which Kafka has codes of its own.
var (
	errMechanism  = errors.New("unknown mechanism")
	errCredential = errors.New("unacceptable credential")
	errDuplicate  = errors.New("user is repeated")
)

var errRepeatedUser = errcode.Wrap(errcode.BadArgs, errDuplicate, "the request has this user more than once", "send one request for each mechanism")

func (c *conn) describeCredentials(ctx context.Context, r *kmsg.DescribeUserSCRAMCredentialsRequest) kmsg.Response {
	users, err := service.Do(ctx, c.client, service.ReadUsers{MayBeStale: true})
	res := &kmsg.DescribeUserSCRAMCredentialsResponse{ErrorCode: code(ofCluster(err)), ErrorMessage: message(err)}
	if err != nil {
		return res
	}
	asked := make(map[string]int)
	for _, u := range r.Users {
		asked[u.Name]++
	}
	if len(asked) == 0 {
		for _, u := range users.Users() {
			if u.Password != nil {
				asked[u.Name] = 1
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(asked)) {
		infos, err := credentialsOf(users.User(name))
		if asked[name] > 1 {
			infos, err = nil, errRepeatedUser
		}
		res.Results = append(res.Results, kmsg.DescribeUserSCRAMCredentialsResponseResult{
			User: name, ErrorCode: code(err), ErrorMessage: message(err), CredentialInfos: infos,
		})
	}
	return res
}

func credentialsOf(u *access.User) (all []kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo, _ *errcode.Error) {
	for _, number := range slices.Sorted(maps.Keys(scramMechanisms)) {
		if n := u.Iterations(scramMechanisms[number]); n > 0 {
			all = append(all, kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{Mechanism: number, Iterations: int32(n)})
		}
	}
	if all == nil {
		return nil, errcode.Wrap(errcode.BadArgs, service.ErrNoPassword, "the user does not exist, or has no password", "trunkline user ls lists the users")
	}
	return all, nil
}

// credentialChange is the part of a request that concerns one user.
type credentialChange struct {
	verifiers map[string]access.Verifier
	text      string // for the audit log
	err       *errcode.Error
}

// credentialChanges has the changes by user.
type credentialChanges map[string]*credentialChange

// add adds a verifier, which is empty for a deletion. invalid is the error of access.NewVerifier.
func (all credentialChanges) add(user string, number int8, v access.Verifier, invalid *errcode.Error) {
	if all[user] == nil {
		all[user] = &credentialChange{verifiers: make(map[string]access.Verifier), text: user}
	}
	change := all[user]
	mechanism := scramMechanisms[number]
	_, isRepeated := change.verifiers[mechanism]
	invalid = cmp.Or(access.CheckName(user), invalid)
	switch {
	case isRepeated:
		change.err = errRepeatedUser
	case mechanism == "":
		change.err = errcode.Wrap(errcode.BadArgs, errMechanism, fmt.Sprintf("SCRAM has no mechanism %d", number), "use SCRAM-SHA-256 or SCRAM-SHA-512")
	case invalid != nil:
		change.err = errcode.Wrap(errcode.BadArgs, errCredential, invalid.What, invalid.Hint)
	case v.IsEmpty():
		change.text += " delete " + mechanism
	default:
		change.text += " set " + mechanism
	}
	change.verifiers[mechanism] = v
}

func (c *conn) alterCredentials(ctx context.Context, r *kmsg.AlterUserSCRAMCredentialsRequest) kmsg.Response {
	refusal := c.client.AuthorizeUsers()
	changes := make(credentialChanges)
	for _, d := range r.Deletions {
		changes.add(d.Name, d.Mechanism, access.Verifier{}, nil)
	}
	for _, u := range r.Upsertions {
		v, invalid := access.NewVerifier(scramMechanisms[u.Mechanism], u.SaltedPassword, u.Salt, int(u.Iterations))
		changes.add(u.Name, u.Mechanism, v, invalid)
	}
	res := kmsg.NewPtrAlterUserSCRAMCredentialsResponse()
	for _, user := range slices.Sorted(maps.Keys(changes)) {
		change := changes[user]
		err := cmp.Or(refusal, change.err, overdue(ctx))
		if err == nil {
			_, err = service.DoAs(ctx, c.client, auditText("AlterUserScramCredentials", change.text, nil),
				service.SetVerifiers{User: user, Verifiers: change.verifiers})
		}
		res.Results = append(res.Results, kmsg.AlterUserSCRAMCredentialsResponseResult{User: user, ErrorCode: code(ofCluster(err)), ErrorMessage: message(err)})
	}
	return res
}
