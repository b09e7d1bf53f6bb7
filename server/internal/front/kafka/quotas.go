package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// userEntity is the only type of entity that has quotas here.
const userEntity = "user"

func (c *conn) describeQuotas(ctx context.Context, r *kmsg.DescribeClientQuotasRequest) kmsg.Response {
	users, err := service.Do(ctx, c.client, service.ReadUsers{MayBeStale: true})
	if err != nil && errors.Is(err, service.ErrNoUsers) { // so there are no quotas
		err = nil
	}
	err = cmp.Or(err, checkQuotaFilter(r))
	res := &kmsg.DescribeClientQuotasResponse{ErrorCode: code(ofCluster(err)), ErrorMessage: message(err)}
	if err != nil {
		return res
	}
	res.Entries = []kmsg.DescribeClientQuotasResponseEntry{} // null stands for an error
	for _, u := range users.Users() {
		var values []kmsg.DescribeClientQuotasResponseEntryValue
		if u.Quota.BytesIn > 0 {
			values = append(values, kmsg.DescribeClientQuotasResponseEntryValue{Key: "producer_byte_rate", Value: float64(u.Quota.BytesIn)})
		}
		if u.Quota.BytesOut > 0 {
			values = append(values, kmsg.DescribeClientQuotasResponseEntryValue{Key: "consumer_byte_rate", Value: float64(u.Quota.BytesOut)})
		}
		if values != nil && selectsUser(r, u.Name) {
			entity := []kmsg.DescribeClientQuotasResponseEntryEntity{{Type: userEntity, Name: &u.Name}}
			res.Entries = append(res.Entries, kmsg.DescribeClientQuotasResponseEntry{Entity: entity, Values: values})
		}
	}
	return res
}

func checkQuotaFilter(r *kmsg.DescribeClientQuotasRequest) *errcode.Error {
	unused := map[string]bool{userEntity: true, "client-id": true, "ip": true}
	for _, part := range r.Components {
		isExact := part.MatchType == kmsg.QuotasMatchTypeExact
		if !unused[part.EntityType] || part.MatchType < 0 || part.MatchType > kmsg.QuotasMatchTypeAny || isExact != (part.Match != nil) {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("the filter for the entity type %.64q is unknown, repeated or malformed", part.EntityType),
				"name user, client-id or ip once, with a name only for an exact match")
		}
		delete(unused, part.EntityType)
	}
	return nil
}

func selectsUser(r *kmsg.DescribeClientQuotasRequest, name string) bool {
	if len(r.Components) != 1 {
		return len(r.Components) == 0 && !r.Strict
	}
	part := r.Components[0]
	return part.EntityType == userEntity && (part.MatchType == kmsg.QuotasMatchTypeAny || part.Match != nil && *part.Match == name)
}
