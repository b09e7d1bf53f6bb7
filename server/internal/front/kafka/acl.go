package kafka

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

func (c *conn) describeACLs(ctx context.Context, r *kmsg.DescribeACLsRequest) kmsg.Response {
	filter := aclFilter{
		ResourceType: r.ResourceType, ResourceName: r.ResourceName, ResourcePatternType: r.ResourcePatternType,
		Principal: r.Principal, Host: r.Host, Operation: r.Operation, PermissionType: r.PermissionType,
	}
	users, err := service.Do(ctx, c.client, service.ReadUsers{MayBeStale: true, OnlyACLs: true})
	err = cmp.Or(err, filter.check())
	res := &kmsg.DescribeACLsResponse{ErrorCode: code(ofCluster(err)), ErrorMessage: message(err)}
	if err != nil {
		return res
	}
	indexes := make(map[access.ACL]int) // in res.Resources
	for _, b := range filter.apply(bindingsOf(users)) {
		resource := access.ACL{Kind: b.Kind, Name: b.Name, IsPrefix: b.IsPrefix}
		if _, isListed := indexes[resource]; !isListed {
			indexes[resource] = len(res.Resources)
			res.Resources = append(res.Resources,
				kmsg.DescribeACLsResponseResource{ResourceType: resourceTypes[b.Kind], ResourceName: b.Name, ResourcePatternType: b.pattern()})
		}
		one := &res.Resources[indexes[resource]]
		one.ACLs = append(one.ACLs, kmsg.DescribeACLsResponseResourceACL{
			Principal: b.principal, Host: anyHost, Operation: actionOperations[b.Operation], PermissionType: b.permission(),
		})
	}
	return res
}

var errDenialRefused = errcode.New(errcode.BadArgs, "the ACL could allow too much, because a denial for its principal in this request is refused",
	"correct that denial, or leave it out")

// creationStep orders the ACLs of a request, so that each denial is stored no later than the permissions that it limits.
func creationStep(principal string, permission kmsg.ACLPermissionType) int {
	switch {
	case principal != anyPrincipal:
		return 1
	case permission == kmsg.ACLPermissionTypeDeny:
		return 0
	}
	return 2
}

const creationSteps = 3

func (c *conn) createACLs(ctx context.Context, r *kmsg.CreateACLsRequest) kmsg.Response {
	refusal := c.client.AuthorizeUsers()
	errs := make([]*errcode.Error, len(r.Creations))
	rules := make([]access.Rule, len(r.Creations))
	for i, acl := range r.Creations {
		rules[i], errs[i] = ruleOf(&acl)
	}
	for step := 0; step < creationSteps && refusal == nil; step++ {
		lacksDenial := refusedDenials(r, errs)
		accepted := make(map[string][]access.Rule)
		for i, acl := range r.Creations {
			isUnlimited := lacksDenial[acl.Principal] || lacksDenial[anyPrincipal] || acl.Principal == anyPrincipal && len(lacksDenial) > 0
			switch {
			case errs[i] != nil || creationStep(acl.Principal, acl.PermissionType) != step:
			case !rules[i].Deny && isUnlimited:
				errs[i] = errDenialRefused
			default:
				accepted[acl.Principal] = append(accepted[acl.Principal], rules[i])
			}
		}
		failed := c.changeACLs(ctx, kmsg.CreateACLs, accepted)
		for i, acl := range r.Creations {
			if creationStep(acl.Principal, acl.PermissionType) == step {
				errs[i] = cmp.Or(errs[i], failed[acl.Principal])
			}
		}
	}
	res := kmsg.NewPtrCreateACLsResponse()
	for _, err := range errs {
		err = cmp.Or(refusal, err)
		res.Results = append(res.Results, kmsg.CreateACLsResponseResult{ErrorCode: code(ofCluster(err)), ErrorMessage: message(err)})
	}
	return res
}

// refusedDenials returns the principals of the denials that have an error.
func refusedDenials(r *kmsg.CreateACLsRequest, errs []*errcode.Error) map[string]bool {
	principals := make(map[string]bool)
	for i, acl := range r.Creations {
		if errs[i] != nil && acl.PermissionType == kmsg.ACLPermissionTypeDeny {
			principals[acl.Principal] = true
		}
	}
	return principals
}

// changeACLs makes one change for each principal, and returns their errors.
func (c *conn) changeACLs(ctx context.Context, key kmsg.Key, rules map[string][]access.Rule) map[string]*errcode.Error {
	failed := make(map[string]*errcode.Error)
	for _, principal := range slices.Sorted(maps.Keys(rules)) {
		err := overdue(ctx)
		if err == nil {
			ask := service.ChangeACLs{User: strings.TrimPrefix(principal, userPrincipal), Rules: rules[principal], Delete: key == kmsg.DeleteACLs}
			_, err = service.DoAs(ctx, c.client, auditText(key.Name(), principal, nil), ask)
		}
		failed[principal] = err
	}
	return failed
}

// deletedACLsMax limits the matches of all filters in a request, because the response repeats an ACL for each filter.
const deletedACLsMax = 10_000

var errTooManyACLs = errcode.New(errcode.BadArgs,
	fmt.Sprintf("the filters of the request match more than %d ACLs", deletedACLsMax), "delete them in several requests")

func (c *conn) deleteACLs(ctx context.Context, r *kmsg.DeleteACLsRequest) kmsg.Response {
	users, refusal := service.Do(ctx, c.client, service.ReadUsers{})
	all := bindingsOf(users)
	res := kmsg.NewPtrDeleteACLsResponse()
	matched := make([][]*binding, len(r.Filters))
	room := deletedACLsMax
	for i := range r.Filters {
		filter := aclFilter(r.Filters[i])
		err := cmp.Or(refusal, filter.check(), overdue(ctx))
		if err == nil {
			matched[i] = filter.apply(all)
		}
		if len(matched[i]) > room {
			matched[i] = nil
			err = errTooManyACLs
		}
		room -= len(matched[i])
		res.Results = append(res.Results, kmsg.DeleteACLsResponseResult{ErrorCode: code(ofCluster(err)), ErrorMessage: message(err)})
	}
	failed := c.deleteBindings(ctx, slices.Concat(matched...))
	for i := range matched {
		for _, b := range matched[i] {
			err := failed[b]
			res.Results[i].MatchingACLs = append(res.Results[i].MatchingACLs, kmsg.DeleteACLsResponseResultMatchingACL{
				ErrorCode: code(ofCluster(err)), ErrorMessage: message(err),
				ResourceType: resourceTypes[b.Kind], ResourceName: b.Name, ResourcePatternType: b.pattern(),
				Principal: b.principal, Host: anyHost, Operation: actionOperations[b.Operation], PermissionType: b.permission(),
			})
		}
	}
	return res
}

// deleteBindings reverses the order of creationStep, so that no permission outlasts the denial that limits it. The error
// of a step also applies to the later steps.
func (c *conn) deleteBindings(ctx context.Context, all []*binding) map[*binding]*errcode.Error {
	errs := make(map[*binding]*errcode.Error)
	var earlier *errcode.Error
	for step := creationSteps - 1; step >= 0; step-- {
		due := slices.DeleteFunc(slices.Clone(all), func(b *binding) bool { return creationStep(b.principal, b.permission()) != step })
		rules := make(map[string][]access.Rule)
		for _, b := range due {
			rule, _ := b.Rule() // bindingsOf has checked it
			rules[b.principal] = append(rules[b.principal], rule)
			errs[b] = earlier
		}
		if earlier != nil {
			continue
		}
		failed := c.changeACLs(ctx, kmsg.DeleteACLs, rules)
		for _, b := range due {
			errs[b] = failed[b.principal]
			earlier = cmp.Or(earlier, errs[b])
		}
	}
	return errs
}
