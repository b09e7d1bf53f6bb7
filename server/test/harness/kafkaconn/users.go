package kafkaconn

import (
	"crypto/pbkdf2"
	"crypto/sha512"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// CreateACLs returns a request for ACLs such as "shop ALLOW READ TOPIC PREFIXED orders-".
func CreateACLs(acls ...string) *kmsg.CreateACLsRequest {
	r := &kmsg.CreateACLsRequest{Version: 3}
	for _, f := range DeleteACLs(acls...).Filters {
		r.Creations = append(r.Creations, kmsg.CreateACLsRequestCreation{
			ResourceType: f.ResourceType, ResourceName: *f.ResourceName, ResourcePatternType: f.ResourcePatternType,
			Principal: *f.Principal, Host: "*", Operation: f.Operation, PermissionType: f.PermissionType,
		})
	}
	return r
}

// AllACLs is the filter that matches every ACL.
const AllACLs = "ANY ANY ANY ANY ANY ANY"

// DeleteACLs returns a request with filters in the form of CreateACLs. Each word may be ANY; a wrong one is UNKNOWN.
func DeleteACLs(filters ...string) *kmsg.DeleteACLsRequest {
	r := &kmsg.DeleteACLsRequest{Version: 3}
	for _, text := range filters {
		words := strings.SplitN(text, " ", 6)
		var f kmsg.DeleteACLsRequestFilter
		if words[0] != "ANY" {
			f.Principal = new("User:" + words[0])
		}
		f.PermissionType, _ = kmsg.ParseACLPermissionType(words[1])
		f.Operation, _ = kmsg.ParseACLOperation(words[2])
		f.ResourceType, _ = kmsg.ParseACLResourceType(words[3])
		f.ResourcePatternType, _ = kmsg.ParseACLResourcePatternType(words[4])
		if words[5] != "ANY" {
			f.ResourceName = &words[5]
		}
		r.Filters = append(r.Filters, f)
	}
	return r
}

// DescribeACLs returns a request with a filter in the form of DeleteACLs.
func DescribeACLs(filter string) *kmsg.DescribeACLsRequest {
	f := DeleteACLs(filter).Filters[0]
	return &kmsg.DescribeACLsRequest{
		Version: 3, ResourceType: f.ResourceType, ResourceName: f.ResourceName, ResourcePatternType: f.ResourcePatternType,
		Principal: f.Principal, Operation: f.Operation, PermissionType: f.PermissionType,
	}
}

// ACLs returns the sorted ACLs that match a filter, in the form of CreateACLs.
func (c *Conn) ACLs(filter string) (all []string) {
	c.t.Helper()
	for _, r := range c.Ask(DescribeACLs(filter)).(*kmsg.DescribeACLsResponse).Resources {
		for _, a := range r.ACLs {
			all = append(all, fmt.Sprintf("%s %s %s %s %s %s", strings.TrimPrefix(a.Principal, "User:"),
				a.PermissionType, a.Operation, r.ResourceType, r.ResourcePatternType, r.ResourceName))
		}
	}
	slices.Sort(all)
	return all
}

const scramSHA512 = 2

// SetPassword returns a request for SCRAM-SHA-512.
func SetPassword(user, password string, iterations int32) *kmsg.AlterUserSCRAMCredentialsRequest {
	salt := []byte("one salt for all")
	salted, _ := pbkdf2.Key(sha512.New, password, salt, int(iterations), sha512.Size) // the server refuses an empty one
	return &kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
		{Name: user, Mechanism: scramSHA512, Iterations: iterations, Salt: salt, SaltedPassword: salted},
	}}
}

// DeletePassword returns a request for SCRAM-SHA-512.
func DeletePassword(user string) *kmsg.AlterUserSCRAMCredentialsRequest {
	return &kmsg.AlterUserSCRAMCredentialsRequest{Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: user, Mechanism: scramSHA512}}}
}

// DescribePasswords returns a request for some users, or for all.
func DescribePasswords(users ...string) *kmsg.DescribeUserSCRAMCredentialsRequest {
	r := new(kmsg.DescribeUserSCRAMCredentialsRequest)
	for _, name := range users {
		r.Users = append(r.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
	}
	return r
}

// SetQuota returns a request for one quota of an entity. The value 0 removes it.
func SetQuota(kind, name, key string, value float64) *kmsg.AlterClientQuotasRequest {
	return &kmsg.AlterClientQuotasRequest{Version: 1, Entries: []kmsg.AlterClientQuotasRequestEntry{{
		Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: kind, Name: &name}},
		Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: key, Value: value, Remove: value == 0}},
	}}}
}
