package kafka

import (
	"cmp"
	"context"
	"crypto"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/scram"
	"github.com/trunkline/trunkline/protocol/wire"
)

// scramMechanisms has the hash functions by their numbers in Kafka's protocol.
var scramMechanisms = map[int8]crypto.Hash{1: crypto.SHA256, 2: crypto.SHA512}

var errRepeatedUser = refusef(kerr.DuplicateResource, "the request names the user more than once")

// userResult is adminResult for ACLs, passwords and quotas.
func userResult(err error) (int16, *string) {
	switch {
	case errors.Is(err, protocol.ErrForbidden), errors.Is(err, protocol.ErrUnauthorized):
		return kerr.ClusterAuthorizationFailed.Code, errorMessage(err)
	case errors.Is(err, &protocol.Error{Code: protocol.CodeInUse}):
		return kerr.InvalidRequest.Code, errorMessage(err)
	}
	return adminResult(err)
}

// refuseAs gives one of Kafka's codes to an error, which may be nil.
func refuseAs(code *kerr.Error, err error) error {
	if err == nil {
		return nil
	}
	return refusef(code, "%v", err)
}

func (c *conn) describeUserSCRAMCredentials(ctx context.Context, req *kmsg.DescribeUserSCRAMCredentialsRequest) *kmsg.DescribeUserSCRAMCredentialsResponse {
	resp := req.ResponseKind().(*kmsg.DescribeUserSCRAMCredentialsResponse)
	users, err := c.principal.Users(ctx, "describe_user_scram_credentials")
	if resp.ErrorCode, resp.ErrorMessage = userResult(err); err != nil {
		return resp
	}
	if len(req.Users) == 0 {
		users.Each(func(name string, _ []wire.Rule, _ wire.Quota) {
			if out := describeSCRAM(users, name); out.ErrorCode == 0 {
				resp.Results = append(resp.Results, out)
			}
		})
	}
	type user = kmsg.DescribeUserSCRAMCredentialsRequestUser
	eachOnce(req.Users, func(u *user) string { return u.Name }, func(u *user, repeated bool) {
		out := describeSCRAM(users, u.Name)
		if repeated {
			out.CredentialInfos = nil
			out.ErrorCode, out.ErrorMessage = userResult(errRepeatedUser)
		}
		resp.Results = append(resp.Results, out)
	})
	return resp
}

func describeSCRAM(users backend.Users, name string) kmsg.DescribeUserSCRAMCredentialsResponseResult {
	out := kmsg.DescribeUserSCRAMCredentialsResponseResult{User: name}
	for m := int8(1); scramMechanisms[m] != 0; m++ {
		if n := users.SCRAMIterations(name, scramMechanisms[m]); n > 0 {
			out.CredentialInfos = append(out.CredentialInfos, kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{Mechanism: m, Iterations: int32(n)})
		}
	}
	if len(out.CredentialInfos) == 0 {
		out.ErrorCode, out.ErrorMessage = kerr.ResourceNotFound.Code, new("the user has no password")
	}
	return out
}

// scramChange is an upsertion, or a deletion, which has only a name and a mechanism.
type scramChange struct {
	kmsg.AlterUserSCRAMCredentialsRequestUpsertion
	deletes bool
}

func (c *conn) alterUserSCRAMCredentials(ctx context.Context, req *kmsg.AlterUserSCRAMCredentialsRequest) *kmsg.AlterUserSCRAMCredentialsResponse {
	resp := req.ResponseKind().(*kmsg.AlterUserSCRAMCredentialsResponse)
	ctx, cancel := context.WithTimeout(ctx, alterTimeout)
	defer cancel()
	var changes []scramChange
	for _, d := range req.Deletions {
		changes = append(changes, scramChange{kmsg.AlterUserSCRAMCredentialsRequestUpsertion{Name: d.Name, Mechanism: d.Mechanism}, true})
	}
	for _, u := range req.Upsertions {
		changes = append(changes, scramChange{u, false})
	}
	_, refused := c.principal.UsersToChange(ctx, "alter_user_scram_credentials")
	eachOnce(changes, func(s *scramChange) string { return s.Name }, func(s *scramChange, repeated bool) {
		change, err := s.userChange()
		if err = cmp.Or(refused, err); err == nil && repeated {
			err = errRepeatedUser
		}
		if err == nil {
			err = c.principal.ChangeUser(ctx, change)
		}
		out := kmsg.AlterUserSCRAMCredentialsResponseResult{User: s.Name}
		out.ErrorCode, out.ErrorMessage = userResult(err)
		resp.Results = append(resp.Results, out)
	})
	return resp
}

func (s *scramChange) userChange() (backend.UserChange, error) {
	name, err := kafkaaccess.Identity(s.Name)
	change := backend.UserChange{Name: name, Mechanism: scramMechanisms[s.Mechanism]}
	switch {
	case err != nil:
	case change.Mechanism == 0:
		return change, refusef(kerr.UnsupportedSaslMechanism, "the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512")
	case !s.deletes:
		change.Password = new(scram.PasswordHash)
		*change.Password, err = scram.FromSaltedPassword(change.Mechanism, s.SaltedPassword, s.Salt, int(s.Iterations))
	}
	return change, refuseAs(kerr.UnacceptableCredential, err)
}
