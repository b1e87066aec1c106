//! Prints responses of the Auth service.

use bytes::Bytes;
use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb::{
    AuthRoleGetResponse, AuthUserAddResponse, AuthUserGetResponse, AuthenticateResponse,
};

use super::super::request::Shape;
use super::{Printer, decode};

impl Printer<'_> {
    /// Prints `message` if it is a response of the Auth service, and returns whether it was printed.
    pub(super) fn auth(&mut self, shape: Shape, message: &Bytes) -> bool {
        match shape {
            Shape::AuthChange => {
                // Decode the response to any change as a UserAdd response, because all these responses contain only a
                // header.
                let response: AuthUserAddResponse = decode(message);
                let head = self.header(0, response.header.as_ref());
                self.line(0, format!("changed {head}"));
            }
            Shape::Authenticate => {
                let response: AuthenticateResponse = decode(message);
                let head = self.header(0, response.header.as_ref());
                self.line(0, format!("token {head} given={}", !response.token.is_empty()));
            }
            Shape::Names => {
                // The responses of UserGet, UserList and RoleList have the same fields.
                let response: AuthUserGetResponse = decode(message);
                let head = self.header(0, response.header.as_ref());
                let names: String = response.roles.iter().map(|it| format!(" {it}")).collect();
                self.line(0, format!("names {head}{names}"));
            }
            Shape::Permissions => {
                let response: AuthRoleGetResponse = decode(message);
                let head = self.header(0, response.header.as_ref());
                self.line(0, format!("permissions {head}"));
                for permission in &response.perm {
                    let kind =
                        Type::try_from(permission.perm_type).map_or("?", |it| it.as_str_name());
                    let key = self.scope.show_key(&permission.key);
                    let end = self.scope.show_key(&permission.range_end);
                    self.line(1, format!("{kind} key={key} range_end={end}"));
                }
            }
            _ => return false,
        }
        true
    }
}
