//! Numbers that are the same on every processor and with every C library.

use mlua::Lua;

use crate::Rules;

/// From level 4 on, makes Lua's numbers independent of the processor and the C library; see `lua/README.md`.
pub(super) fn make_portable(lua: &Lua, rules: Rules) -> mlua::Result<()> {
    if rules < Rules::Level4 {
        return Ok(());
    }
    let control: mlua::Function = lua.globals().raw_get("collectgarbage")?;
    control.call(("portable", power(lua, rules)?))
}

/// From level 4 on, replaces a computed NaN, whose bits depend on the processor, by that of x86-64.
pub(super) fn portable(number: f64, rules: Rules) -> f64 {
    if number.is_nan() && rules >= Rules::Level4 { f64::from_bits(0xFFF8 << 48) } else { number }
}

pub(super) fn power(lua: &Lua, rules: Rules) -> mlua::Result<mlua::Function> {
    lua.create_function(move |_, (base, power)| Ok(portable(libm::pow(base, power), rules)))
}
