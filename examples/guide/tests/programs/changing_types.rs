//! Two releases of a stored type.

use serde::{Deserialize, Serialize};

mod first {
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    pub struct Cart {
        pub items: Vec<String>,
        pub fax: String,
        pub euros: u32,
    }

    #[derive(serde::Serialize, serde::Deserialize)]
    pub enum Command {
        Add { item: String },
    }
}

/// This release can be rolled back until something uses what it adds.
mod second {
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    pub struct Cart {
        #[serde(rename = "items")] // renamed
        pub articles: Vec<String>,
        pub fax: String,
        pub euros: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")] // added, and set from the next release on
        pub note: Option<String>,
    }

    #[derive(serde::Serialize, serde::Deserialize)]
    pub enum Command {
        Add {
            item: String,
            #[serde(default, skip_serializing_if = "Option::is_none")] // added, and set only after the rollout
            coupon: Option<String>,
        },
        Clear, // added, and sent only after the rollout
    }
}

/// The third drops the fax, and counts in cents. Its entity has `const VERSION: u32 = 2`.
#[derive(Default, Serialize, Deserialize)]
struct Cart {
    items: Vec<String>,
    note: Option<String>,
    #[serde(default)]
    cents: u64,
    /// Old rows stay as they are until their key changes. So the handler begins with `cart.convert()`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    euros: Option<u32>,
}

impl Cart {
    fn convert(&mut self) {
        self.cents += self.euros.take().map_or(0, |euros| 100 * u64::from(euros));
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let add = rmp_serde::to_vec_named(&first::Command::Add { item: "tea".into() })?;
    assert_eq!(rmp_serde::to_vec_named(&rmp_serde::from_slice::<second::Command>(&add)?)?, add);
    let stored = rmp_serde::to_vec_named(&first::Cart { items: vec!["tea".into()], fax: "123".into(), euros: 3 })?;
    let stored = rmp_serde::to_vec_named(&rmp_serde::from_slice::<second::Cart>(&stored)?)?;
    let mut cart: Cart = rmp_serde::from_slice(&stored)?;
    cart.convert();
    assert_eq!((&*cart.items[0], cart.cents), ("tea", 300));
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
